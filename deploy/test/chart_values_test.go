//go:build integration

package test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"go.yaml.in/yaml/v4"
)

// A place is a set of objects in a release, with %s where a value belongs.
type place struct {
	objects []string
	shape   string
}

func in(shape string, objects ...string) place { return place{objects, shape} }

const statefulSet = "StatefulSet/narad"

// inPods is a place in the nodes' template, and in the given pods.
func inPods(shape string, pods ...string) []place {
	return []place{in("{spec: {template: "+shape+"}}", statefulSet), in(shape, pods...)}
}

func inEveryPod(shape string) []place {
	pods := inPods(shape, "Pod/narad-check", "Pod/narad-offline", "Pod/narad-test")
	return append(pods, inBackupPods(shape)...)
}

const cronJob = "CronJob/narad-backup"

func inBackupPods(shape string) []place {
	return []place{in("{spec: {jobTemplate: {spec: {template: "+shape+"}}}}", cronJob), in(shape, "Pod/narad-restore")}
}

// inEveryNode is a place in the pods that load a node's configuration.
func inEveryNode(shape string) []place { return inPods(shape, "Pod/narad-check", "Pod/narad-offline") }

func inEnv(variable string) []place {
	return inEveryNode("{spec: {containers: [{env: [" + variable + "]}]}}")
}

func inSecrets(data string) []place {
	return []place{in("{data: {"+data+"}}", "Secret/narad", "Secret/narad-check")}
}

func inClaim(spec string) []place {
	return []place{in("{spec: {volumeClaimTemplates: [{spec: "+spec+"}]}}", statefulSet)}
}

func inOffline(spec string) []place { return []place{in("{spec: "+spec+"}", "Pod/narad-offline")} }

// everyValue has a setting in YAML for each of the chart's values, and says where it must show.
// Names look like numbers where Kubernetes allows that, to find those that lack their quotes.
var everyValue = map[string]struct {
	setting string
	places  []place
}{
	"image":            {`"registry:5000/narad:1"`, inEveryPod("{spec: {containers: [{image: %s}]}}")},
	"imagePullPolicy":  {"Never", inEveryPod("{spec: {containers: [{imagePullPolicy: %s}]}}")},
	"imagePullSecrets": {"[{name: a}, {name: b}]", inEveryPod("{spec: {imagePullSecrets: %s}}")},
	"replicas":         {"5", []place{in("{spec: {replicas: %s}}", statefulSet)}},

	"auth.existingSecret": {`"1"`, append(
		inEnv("{name: NARAD_CLUSTER_SECRET, valueFrom: {secretKeyRef: {name: %s}}}"),
		inEveryPod("{spec: {containers: [{env: [{name: NARAD_PASS, valueFrom: {secretKeyRef: {name: %s}}}]}]}}")...)},
	"auth.adminPassword":         {"aaa", inSecrets("admin-password: YWFh")},
	"auth.clusterSecret":         {"bbb", inSecrets("cluster-secret: YmJi")},
	"auth.clusterSecretPrevious": {"ccc", inSecrets("cluster-secret-previous: Y2Nj")},

	"https.secret":  {`"2"`, inEveryPod("{spec: {volumes: [{name: https, secret: {secretName: %s}}]}}")},
	"https.cliHost": {"narad.example", inEnv(`{name: NARAD_ADDR, value: "https://%s:7942"}`)},
	"https.caKey": {`"3"`, append(inEnv("{name: NARAD_CACERT, value: /etc/narad-https/3}"),
		in("{spec: {volumes: [{secret: {items: [{key: %s}]}}]}}", "Pod/narad-test"))},
	"clusterTLSSecret":   {`"4"`, inEveryNode("{spec: {volumes: [{name: tls, secret: {secretName: %s}}]}}")},
	"clusterTLSOptional": {"true", inEnv(`{name: NARAD_CLUSTER_TLS_OPTIONAL, value: "%s"}`)},

	"sqs.enabled": {"true", append(inEnv(`{name: NARAD_SQS_ADDR, value: ":9324"}`),
		in("{spec: {ports: [{port: 9324}]}}", "Service/narad"))},
	"sqs.publicURL":        {`"https://sqs.example"`, inEnv("{name: NARAD_SQS_PUBLIC_URL, value: %s}")},
	"sqs.queueReplicas":    {"1", inEnv(`{name: NARAD_SQS_REPLICAS, value: "%s"}`)},
	"sqs.encryptedVolumes": {"true", inEnv(`{name: NARAD_SQS_ENCRYPTED_VOLUMES, value: "%s"}`)},

	"config": {"{http: null, topic: {default_retention_age_ms: 31536000000}}", inEveryNode(
		`{metadata: {annotations: {narad/config: "{\n  \"topic\": {\n    \"default_retention_age_ms\": 31536000000\n  }\n}"}}}`)},
	"topics": {`"topics:\n  a: {} # \"ü\"\n"`, inEveryNode("{metadata: {annotations: {narad/topics: %s}}}")},
	"extraEnv": {`[{name: A, value: "1"}, {name: B, value: "a\n\nb"}, {name: C, valueFrom: {secretKeyRef: {name: s, key: k}}}]`,
		inEveryNode("{spec: {containers: [{env: %s}]}}")},
	"extraVolumes": {"[{name: a, emptyDir: {}}, {name: b, secret: {secretName: s}}]",
		inEveryNode("{spec: {volumes: %s}}")},
	"extraVolumeMounts": {"[{name: a, mountPath: /a}, {name: b, mountPath: /b}]",
		inEveryNode("{spec: {containers: [{volumeMounts: %s}]}}")},

	"storage.size":      {"7Gi", inClaim("{resources: {requests: {storage: %s}}}")},
	"storage.className": {`"5"`, inClaim("{storageClassName: %s}")},
	"resources.requests": {"{cpu: 50m}",
		inPods("{spec: {containers: [{resources: {requests: %s}}]}}", "Pod/narad-offline")},
	"resources.limits": {"{memory: 2Gi}",
		inPods("{spec: {containers: [{resources: {limits: %s}}]}}", "Pod/narad-offline")},
	"resources.claims": {"[{name: a}]",
		inPods("{spec: {containers: [{resources: {claims: %s}}]}}", "Pod/narad-offline")},

	"terminationGracePeriodSeconds": {"40",
		inPods("{spec: {containers: [{livenessProbe: {terminationGracePeriodSeconds: %s}}]}}")},
	"stopWaitSeconds": {"1000000", append(inEnv("{name: NARAD_CLUSTER_STOP_WAIT, value: %ss}"),
		inPods("{spec: {terminationGracePeriodSeconds: 1000040}}")...)},

	"service.type":        {"NodePort", []place{in("{spec: {type: %s}}", "Service/narad")}},
	"service.annotations": {`{a/b: "true"}`, []place{in("{metadata: {annotations: %s}}", "Service/narad")}},
	"networkPolicy":       {"false", []place{in("null", "NetworkPolicy/narad")}},
	"clusterDomain": {"example.org",
		inEnv(`{name: NARAD_CLUSTER_ADVERTISE_ADDR, value: "$(NARAD_NODE_ID).narad-headless.queues.svc.%s:7943"}`)},

	"podAnnotations":     {`{a: "true", b: "c\nd"}`, inPods("{metadata: {annotations: %s}}")},
	"podLabels":          {`{a: "6", b: c}`, inEveryPod("{metadata: {labels: %s}}")},
	"priorityClassName":  {`"7"`, inEveryPod("{spec: {priorityClassName: %s}}")},
	"serviceAccountName": {`"8"`, inEveryPod("{spec: {serviceAccountName: %s}}")},
	"podSecurityContext": {"{runAsUser: 1000680000}", inEveryPod("{spec: {securityContext: %s}}")},
	"nodeSelector":       {`{a: "true"}`, inEveryPod("{spec: {nodeSelector: %s}}")},
	"tolerations":        {"[{key: a, operator: Exists}]", inEveryPod("{spec: {tolerations: %s}}")},
	"affinity": {"{podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: [{topologyKey: a}]}}",
		inPods("{spec: {affinity: %s}}")},
	"topologySpreadConstraints": {"[{topologyKey: a, maxSkew: 2}, {topologyKey: b, maxSkew: 1}]",
		inPods("{spec: {topologySpreadConstraints: %s}}")},

	"backup.claim":    {`"9"`, inBackupPods("{spec: {volumes: [{persistentVolumeClaim: {claimName: %s}}]}}")},
	"backup.schedule": {`"0 3 * * *"`, []place{in("{spec: {schedule: %s}}", cronJob)}},
	"backup.keep":     {"1000000", inBackupPods("{spec: {containers: [{args: [--keep=%s]}]}}")[:1]},
	"backup.restore":  {"monday", inBackupPods("{spec: {containers: [{args: [/backups/%s]}]}}")[1:]},

	"offline.node":         {"2", inOffline("{volumes: [{persistentVolumeClaim: {claimName: data-narad-%s}}]}")},
	"offline.args":         {"[serve]", inOffline("{containers: [{args: %s}]}")},
	"offline.withoutLogin": {"true", inOffline(`{containers: [{env: [{name: NARAD_SECURITY_ENABLED, value: "false"}]}]}`)},

	// These are for a parent chart.
	"global":  {"{a: b}", nil},
	"enabled": {"true", nil},
}

func TestChartWithEveryValueSet(t *testing.T) {
	needs(t, "helm")
	// The schema refuses any value that it does not list.
	schema := object{parse(t, shipped(t, "helm/narad/values.schema.json"))}
	require.ElementsMatch(t, leaves(schema, ""), slices.Collect(maps.Keys(everyValue)))

	values := map[string]any{}
	for name, v := range everyValue {
		parent := values
		if group, key, ok := strings.Cut(name, "."); ok {
			if values[group] == nil {
				values[group] = map[string]any{}
			}
			parent, name = values[group].(map[string]any), key
		}
		parent[name] = parse(t, v.setting)
	}
	text, err := json.Marshal(values)
	require.NoError(t, err)
	file := t.TempDir() + "/values.json"
	write(t, file, string(text))
	withExisting := render(t, "narad", "", "--values", file)
	withOwn := render(t, "narad", "auth.existingSecret=", "--values", file)

	for name, v := range everyValue {
		r := withOwn
		if name == "auth.existingSecret" {
			r = withExisting
		}
		for _, p := range v.places {
			want := strings.ReplaceAll(p.shape, "%s", v.setting)
			for _, o := range p.objects {
				if !includes(r[o].value, parse(t, want)) {
					got, _ := yaml.Marshal(r[o].value)
					t.Errorf("%s: %s lacks %s:\n%s", name, o, want, got)
				}
			}
		}
	}
}

func parse(t *testing.T, text string) (value any) {
	require.NoError(t, yaml.Unmarshal([]byte(text), &value), text)
	return value
}

// leaves returns the dotted names of the values in a JSON schema.
func leaves(schema object, prefix string) (names []string) {
	properties, _ := schema.at("properties").value.(map[string]any)
	for name, property := range properties {
		if below := leaves(object{property}, fmt.Sprint(prefix, name, ".")); below != nil {
			names = append(names, below...)
		} else {
			names = append(names, prefix+name)
		}
	}
	return names
}

// includes reports whether got has all of want's keys and list items, at any depth.
func includes(got, want any) bool {
	switch want := want.(type) {
	case map[string]any:
		fields, ok := got.(map[string]any)
		for key, value := range want {
			ok = ok && includes(fields[key], value)
		}
		return ok
	case []any:
		items, ok := got.([]any)
		for _, value := range want {
			ok = ok && slices.ContainsFunc(items, func(item any) bool { return includes(item, value) })
		}
		return ok
	}
	return got == want
}
