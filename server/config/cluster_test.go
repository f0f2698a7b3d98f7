package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// member loads the configuration of node a in a three-node cluster. changes holds extra environment
// variables, without the "NARAD_" prefix.
func member(changes string) (*Loaded, error) {
	variables := map[string]string{}
	for v := range strings.FieldsSeq("NODE_ID=a HTTP_ADDR=:7942 CLUSTER_PEERS=a@ha:1,b@hb:1,c@hc:1 " +
		"CLUSTER_SECRET=0123456789abcdef " + changes) {
		name, value, _ := strings.Cut(v, "=")
		variables[name] = value
	}
	var from Sources
	for name, value := range variables {
		from.Environ = append(from.Environ, prefix+name+"="+value)
	}
	return Load(from)
}

func TestAdvertisedAddressIsDialable(t *testing.T) {
	for changes, want := range map[string]string{
		"CLUSTER_ADDR=0.0.0.0:1":            "ha",
		"CLUSTER_ADVERTISE_ADDR=nat:1":      "nat",
		"NODE_ID=d CLUSTER_ADDR=10.0.0.4:1": "10.0.0.4",
	} {
		c, err := member(changes)
		require.NoError(t, err, changes)
		require.Empty(t, c.Warnings)
		require.Equal(t, want+":1", c.Cluster.Advertised())
		require.Equal(t, want+":7942", c.Cluster.ForClients("[::]:7942"))
		require.Equal(t, "10.1.1.1:80", c.Cluster.ForClients("10.1.1.1:80"))
	}
}

func TestInvalidClusterIsRejected(t *testing.T) {
	for changes, want := range map[string]string{
		"CLUSTER_SECRET=":                                      "NARAD_CLUSTER_SECRET",
		"CLUSTER_SECRET=0123456789abcde":                       "at least 16 bytes",
		"CLUSTER_SECRET= SECURITY_ENABLED=false":               "NARAD_CLUSTER_SECRET",
		"CLUSTER_SECRET= SECURITY_ALLOW_INSECURE_CLUSTER=true": "NARAD_CLUSTER_SECRET",

		"CLUSTER_PEERS=a@h:1,b@h:2":                  "at least three nodes",
		"CLUSTER_PEERS=a@h:1,b@h:2,b@h:3":            "b@h:3 repeats",
		"CLUSTER_PEERS=a@h:1,b@h:2,c@h:2":            "c@h:2 repeats",
		"CLUSTER_PEERS=a@h:1,b@h:2,c@h:65539":        "id@host:port",
		"CLUSTER_PEERS=a@0.0.0.0:1,b@h:2,c@h:3":      "id@host:port",
		"CLUSTER_PEERS= CLUSTER_INITIAL_MEMBERS=a,b": "needs cluster.peers",
		"CLUSTER_INITIAL_MEMBERS=a,x":                "x must be in cluster.peers",
		"CLUSTER_ADVERTISE_ADDR=0.0.0.0:1":           "that peers can dial",
		"CLUSTER_ADVERTISE_ADDR=hb:1":                "lists b at",
		"CLUSTER_ADDR=:0":                            "fixed port",
		"NODE_ID=d":                                  "cluster.advertise_addr must give",
		"CLUSTER_TLS_CA_FILE=ca.pem":                 "all three files",
		"CLUSTER_TLS_OPTIONAL=true":                  "needs security.cluster_tls_cert_file",
	} {
		_, err := member(changes)
		require.ErrorContains(t, err, want, changes)
	}
}

func TestInsecureClusterNeedsTwoKeysAndWarns(t *testing.T) {
	c, err := member("CLUSTER_SECRET= SECURITY_ENABLED=false SECURITY_ALLOW_INSECURE_CLUSTER=true")
	require.NoError(t, err)
	require.Contains(t, strings.Join(c.Warnings, "\n"), "can act as a node")
}

func TestMemberDefaults(t *testing.T) {
	c, err := member("HTTP_ADDR= CLUSTER_SECRET_PREVIOUS=short")
	require.NoError(t, err)
	require.Equal(t, 3, c.SQS.Replicas)
	require.Equal(t, []string{c.ListenAdvice()}, c.Warnings)

	c, err = member("SQS_REPLICAS=1")
	require.NoError(t, err)
	require.Equal(t, 1, c.SQS.Replicas)
}
