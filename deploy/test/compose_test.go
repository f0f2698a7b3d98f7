//go:build integration

package test

import (
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

// composeNodes returns the nodes of compose.yaml, with the environment that more files add. The
// other tests use them, so that they need no helm and find the host names of haproxy.cfg and
// prometheus.yml.
func composeNodes(t *testing.T, more ...string) []container {
	given := map[string]string{"NARAD_ADMIN_PASSWORD": adminPassword, "NARAD_CLUSTER_SECRET": clusterSecret}
	interpolate := func(variable string) string {
		if _, fallback, found := strings.Cut(variable, ":-"); found {
			return fallback
		}
		name, _, _ := strings.Cut(variable, ":?")
		return given[name]
	}
	texts := []string{shipped(t, "compose.yaml", "172.29.42.2", "127.0.0.1")}
	for _, name := range more {
		texts = append(texts, shipped(t, name))
	}

	nodes := []container{{host: "narad-0"}, {host: "narad-1"}, {host: "narad-2"}}
	for _, text := range texts {
		var file struct {
			Services map[string]struct {
				Command     []string
				Environment map[string]string
			}
		}
		require.NoError(t, yaml.Unmarshal([]byte(os.Expand(text, interpolate)), &file))
		for i := range nodes {
			n := &nodes[i]
			n.args = append(n.args, file.Services[n.host].Command...)
			for key, value := range file.Services[n.host].Environment {
				n.env = append(n.env, key+"="+value)
			}
		}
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

	out, err = run("..", []string{"NARAD_ADMIN_PASSWORD=a", "NARAD_CLUSTER_SECRET=b"},
		"docker-compose", "--env-file", os.DevNull, "-f", "compose.yaml", "-f", "compose.sqs.yaml", "config")
	require.NoError(t, err)
	for _, merged := range []string{"NARAD_NODE_ID", "NARAD_SQS_ADDR", "7946", "9326"} {
		require.Contains(t, out, merged)
	}
}
