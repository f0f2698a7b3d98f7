package test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v3"
)

// composeNodes returns the nodes of compose.yaml. The other tests use them, so that they need no
// helm and find the host names of haproxy.cfg and prometheus.yml.
func composeNodes(t *testing.T) (nodes []container) {
	var file struct {
		Services map[string]struct {
			Command     []string
			Environment map[string]string
		}
	}
	given := map[string]string{"NARAD_ADMIN_PASSWORD": adminPassword, "NARAD_CLUSTER_SECRET": clusterSecret}
	text := os.Expand(shipped(t, "compose.yaml", "172.29.42.2", "127.0.0.1"), func(variable string) string {
		name, _, _ := strings.Cut(variable, ":?")
		return given[name]
	})
	require.NoError(t, yaml.Unmarshal([]byte(text), &file))
	for _, name := range []string{"narad-0", "narad-1", "narad-2"} {
		n := container{host: name, args: file.Services[name].Command}
		for key, value := range file.Services[name].Environment {
			n.env = append(n.env, key+"="+value)
		}
		nodes = append(nodes, n)
	}
	return nodes
}

func TestComposeFile(t *testing.T) {
	needs(t, "docker-compose")
	command := []string{"docker-compose", "--env-file", os.DevNull, "--profile", "proxy", "--profile", "metrics", "config", "--services"}
	out, err := run("..", []string{"NARAD_ADMIN_PASSWORD=a", "NARAD_CLUSTER_SECRET=b"}, command...)
	require.NoError(t, err)
	require.ElementsMatch(t, []string{"narad-0", "narad-1", "narad-2", "haproxy", "prometheus"}, strings.Fields(out))

	_, err = run("..", []string{"NARAD_ADMIN_PASSWORD=a", "NARAD_CLUSTER_SECRET="}, command...)
	require.ErrorContains(t, err, "openssl rand")
}
