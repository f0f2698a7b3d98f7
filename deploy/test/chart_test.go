//go:build integration

package test

import (
	"encoding/base64"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"

	"narad/client"
)

const chart = "../helm/narad"

// The smallest set of values that the chart accepts.
const minimal = "image=narad,auth.adminPassword=" + adminPassword + ",auth.clusterSecret=" + clusterSecret

// object is a Kubernetes object, or a part of one.
type object struct{ value any }

// at follows a dotted path of keys. A missing key gives a nil value.
func (o object) at(path string) object {
	for key := range strings.SplitSeq(path, ".") {
		fields, _ := o.value.(map[string]any)
		o.value = fields[key]
	}
	return o
}

func (o object) String() string { return fmt.Sprint(o.value) }

func (o object) list() (items []object) {
	values, _ := o.value.([]any)
	for _, v := range values {
		items = append(items, object{v})
	}
	return items
}

// find returns the item of a list that has the given name.
func (o object) find(name object) object {
	for _, item := range o.list() {
		if item.at("name") == name {
			return item
		}
	}
	return object{}
}

func (o object) strings() map[string]string {
	fields, _ := o.value.(map[string]any)
	all := map[string]string{}
	for key, v := range fields {
		all[key] = fmt.Sprint(v)
	}
	return all
}

// release holds rendered objects by "Kind/name".
type release map[string]object

func template(name, values string, flags ...string) (string, error) {
	return run("", nil, append([]string{
		"helm", "template", name, chart, "--namespace", "queues", "--kube-version", "1.30.0", "--set", values,
	}, flags...)...)
}

func render(t *testing.T, name, values string, flags ...string) release {
	text, err := template(name, values, flags...)
	require.NoError(t, err)
	r := release{}
	for documents := yaml.NewDecoder(strings.NewReader(text)); ; {
		var o object
		err := documents.Decode(&o.value)
		if err == io.EOF {
			return r
		}
		require.NoError(t, err)
		r[o.at("kind").String()+"/"+o.at("metadata.name").String()] = o
	}
}

func (r release) addSecret(name string, data map[string]any) {
	r["Secret/"+name] = object{map[string]any{"stringData": data}}
}

// secret returns the keys of a Secret, which need not exist.
func (r release) secret(t *testing.T, name object) map[string]string {
	s := r["Secret/"+name.String()]
	keys := s.at("stringData").strings()
	for key, encoded := range s.at("data").strings() {
		value, err := base64.StdEncoding.DecodeString(encoded)
		require.NoError(t, err)
		keys[key] = string(value)
	}
	return keys
}

// pods does for a StatefulSet what its controller, the cluster's DNS and the kubelet would.
func (r release) pods(t *testing.T, name string) (pods []container) {
	set := r["StatefulSet/"+name].at("spec")
	service := r["Service/"+set.at("serviceName").String()].at("spec")
	require.Equal(t, "Parallel", set.at("podManagementPolicy").value, "no pod is ready alone")
	require.Equal(t, "None", service.at("clusterIP").value, "only a headless service names its pods")
	require.Equal(t, true, service.at("publishNotReadyAddresses").value, "pods must resolve before they are ready")
	require.Equal(t, set.at("template.metadata.labels"), service.at("selector"))

	spec := set.at("template.spec")
	main := spec.at("containers").list()[0]
	files := map[string]string{}
	for _, mount := range main.at("volumeMounts").list() {
		volume := spec.at("volumes").find(mount.at("name"))
		dir := mount.at("mountPath").String() + "/"
		for file, text := range r.secret(t, volume.at("secret.secretName")) {
			files[dir+file] = text
		}
		for _, item := range volume.at("downwardAPI.items").list() {
			key := strings.Split(item.at("fieldRef.fieldPath").String(), "'")[1]
			files[dir+item.at("path").String()] = set.at("template.metadata.annotations").strings()[key]
		}
	}
	for i := range set.at("replicas").value.(int) {
		pod := fmt.Sprint(name, "-", i)
		c := container{host: fmt.Sprint(pod, ".", set.at("serviceName"), ".queues.svc.cluster.local"), files: files}
		for _, arg := range main.at("args").list() {
			c.args = append(c.args, arg.String())
		}
		c.env = r.environment(t, main, pod)
		pods = append(pods, c)
	}
	return pods
}

// environment returns the variables of a container in the pod of a name.
func (r release) environment(t *testing.T, container object, pod string) (env []string) {
	var earlier []string
	for _, v := range container.at("env").list() {
		value := strings.NewReplacer(earlier...).Replace(v.at("value").String())
		if v.at("valueFrom.fieldRef.fieldPath").value == "metadata.name" {
			value = pod
		} else if ref := v.at("valueFrom.secretKeyRef"); ref.value != nil {
			value = r.secret(t, ref.at("name"))[ref.at("key").String()]
			require.True(t, value != "" || ref.at("optional").value == true, "no such secret: %v", ref)
		}
		earlier = append(earlier, "$("+v.at("name").String()+")", value)
		env = append(env, v.at("name").String()+"="+value)
	}
	return env
}

func TestChartValues(t *testing.T) {
	needs(t, "helm")
	_, err := run("", nil, "helm", "lint", "--strict", chart, "--kube-version", "1.30.0", "--set", minimal)
	require.NoError(t, err)
	for values, want := range map[string]string{
		"auth.existingSecret=s":            "set image",
		"image=narad,auth.adminPassword=a": "set auth.existingSecret",
		minimal + ",replicas=2":            "set replicas to 3 or more",
		minimal + ",replicaCount=5":        "replicaCount",
		minimal + ",storage.sise=1Gi":      "sise",
	} {
		_, err := template("narad", values)
		require.ErrorContains(t, err, want)
	}

	r := render(t, "narad", minimal)
	require.NotContains(t, r, "Pod/narad-offline")
	pod := r["StatefulSet/narad"].at("spec.template")
	require.Equal(t, true, pod.at("spec.securityContext.runAsNonRoot").value)
	require.Equal(t, 1, r["PodDisruptionBudget/narad"].at("spec.maxUnavailable").value)
	for _, selector := range []object{
		r["Service/narad"].at("spec.selector"),
		r["PodDisruptionBudget/narad"].at("spec.selector.matchLabels"),
		r["NetworkPolicy/narad"].at("spec.podSelector.matchLabels"),
	} {
		require.Equal(t, pod.at("metadata.labels"), selector)
	}

	anyUser := render(t, "narad", minimal+",podSecurityContext.runAsUser=null")["StatefulSet/narad"]
	require.Nil(t, anyUser.at("spec.template.spec.securityContext.runAsUser").value)
	spread := pod.at("spec.topologySpreadConstraints").list()[0]
	require.Equal(t, "topology.kubernetes.io/zone", spread.at("topologyKey").value)
	require.Equal(t, pod.at("metadata.labels"), spread.at("labelSelector.matchLabels"))
	for _, change := range []string{"auth.clusterSecret=new", "auth.clusterSecretPrevious=old", "topics=a"} {
		changed := render(t, "narad", minimal+","+change)["StatefulSet/narad"].at("spec.template")
		require.NotEqual(t, pod, changed, "%s must restart the nodes", change)
	}

	peerEnv := func(values string) []string {
		return render(t, "narad", minimal+",clusterTLSSecret=tls"+values).pods(t, "narad")[0].env
	}
	require.NotContains(t, peerEnv(""), "NARAD_CLUSTER_TLS_OPTIONAL=true")
	require.Contains(t, peerEnv(",clusterTLSOptional=true"), "NARAD_CLUSTER_TLS_OPTIONAL=true")

	offline := render(t, "narad", minimal+",offline.node=1,offline.args={cluster,restored}")["Pod/narad-offline"].at("spec")
	require.Equal(t, "data-narad-1", offline.at("volumes").list()[0].at("persistentVolumeClaim.claimName").value)
	dataDir := func(spec object) object {
		return spec.at("containers").list()[0].at("env").find(object{"NARAD_DATA_DIR"})
	}
	require.Equal(t, dataDir(pod.at("spec")), dataDir(offline))
}

// The chart's pods form a cluster, pass their probes and keep messages for 12 hours. (RET-02)
func TestChartBoots(t *testing.T) {
	needs(t, "helm")
	t.Run("defaults", func(t *testing.T) { checkRelease(t, render(t, "narad", minimal), "narad") })
	t.Run("four nodes with certificates", func(t *testing.T) {
		if testing.Short() {
			t.Skip("boots a second cluster")
		}
		r := render(t, "prod", "image=narad,replicas=4,auth.existingSecret=mine,clusterTLSSecret=tls,https.secret=tls")
		pair := issue()
		r.addSecret("mine", map[string]any{"admin-password": adminPassword, "cluster-secret": clusterSecret})
		r.addSecret("tls", map[string]any{"tls.crt": pair.Cert, "tls.key": pair.Key, "ca.crt": authority.PEM})
		checkRelease(t, r, "prod-narad")
	})
}

func checkRelease(t *testing.T, r release, name string) {
	c := boot(t, r.pods(t, name))
	main := r["StatefulSet/"+name].at("spec.template.spec.containers").list()[0]
	for _, n := range c.nodes {
		for _, kind := range []string{"livenessProbe", "readinessProbe"} {
			get := main.at(kind + ".httpGet")
			port := main.at("ports").find(get.at("port")).at("containerPort")
			url := fmt.Sprint(get.at("scheme"), "://", c.dns.Replace(n.host+":"+port.String()), get.at("path"))
			require.NoError(t, n.Await(func() error { return probe(url) }))
		}
	}
	stranger, err := client.New(c.nodes[0].url(), client.Options{HTTP: web})
	require.NoError(t, err)
	_, err = stranger.Topics(t.Context())
	require.ErrorIs(t, err, client.ErrUnauthorized)

	admin := c.nodes[0].admin()
	topic, err := admin.CreateTopic(t.Context(), client.TopicSpec{Name: "orders", Partitions: len(c.nodes)})
	require.NoError(t, err)
	require.Equal(t, (12 * time.Hour).Milliseconds(), topic.RetentionMs)
	require.NoError(t, admin.Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte("hello")}))
	receive(t, c.nodes[len(c.nodes)-1].admin()).await(t, []string{"hello"})
}
