//go:build integration

package test

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const upgrade = "helm upgrade narad deploy/helm/narad --reset-then-reuse-values --wait --timeout 4m "

// TestKubernetes follows docs/operations/kubernetes.md on a real cluster. All steps use one release,
// so the later ones meet nodes that have been restarted and upgraded.
func TestKubernetes(t *testing.T) {
	if *kubeContext == "" {
		t.Skip("runs with make kubernetes-test")
	}
	k := newKube(t)
	require.True(t, k.step("install", install))
	k.startClients()
	k.step("workers", runWorkers)
	k.step("upgrade", upgradeRelease)
	k.step("mistakes", refuseMistakes)
	k.step("rollback", rollBack)
	k.step("scaling", scaleUpAndDown)
	k.step("eviction", evict)
	k.step("lost claim", loseClaim)
	k.step("backup", backUpAndRestore)
	k.step("larger volumes", growVolumes)
	k.step("lost password", resetPassword)
	k.step("rotation", rotateSecret)
	k.step("rotation by values", rotateSecretByValues)
	k.step("reinstall", reinstall)
}

func install(k *kube) {
	out := k.follow("Install", "helm install", "helm install --set resources.requests.cpu=50m,storage.size=1Gi")
	require.Contains(k, out, "The cluster is healthy.")
	k.follow("Declare topics")
}

// backlog returns the backlog_messages of the topic orders, or -1 after an error.
func (k *kube) backlog() int64 {
	r, err := http.NewRequest(http.MethodGet, k.server+"/v1/topics/orders/backlog", nil)
	require.NoError(k, err)
	r.SetBasicAuth("admin", k.sh(`printf %s "$NARAD_PASS"`))
	resp, err := web.Do(r)
	if err != nil {
		return -1
	}
	defer resp.Body.Close()
	body := map[string]int64{}
	if json.NewDecoder(resp.Body).Decode(&body) != nil || resp.StatusCode != http.StatusOK {
		return -1
	}
	return body["backlog_messages"]
}

func (k *kube) awaitBacklog(n int64) {
	k.Helper()
	for deadline := time.Now().Add(time.Minute); k.backlog() != n; time.Sleep(time.Second) {
		require.True(k, time.Now().Before(deadline), "the backlog is %d, not %d", k.backlog(), n)
	}
}

func runWorkers(k *kube) {
	k.sh("kubectl exec narad-0 -- narad pub orders job --count 900")
	k.awaitBacklog(900)
	k.follow("Deploy workers")
	// Workers that are stopped with jobs in hand finish them, and leave no lease behind.
	k.sh("kubectl scale deployment/orders-worker --replicas 0")
	k.until(`[ -z "$(kubectl get pods -l app=orders-worker -o name)" ]`)
	require.Regexp(k, `leased +0 messages\s+retrying +0 messages`, k.sh("kubectl exec narad-0 -- narad topic info orders"))
	require.Positive(k, k.backlog())

	k.sh("kubectl scale deployment/orders-worker --replicas 2")
	k.awaitBacklog(0)
	k.sh("kubectl delete deployment/orders-worker --cascade=foreground")
}

func upgradeRelease(k *kube) {
	write(k.T, k.dir+"/more.yaml", "topics: {declared: {replicas: 3}}")
	k.judged("stop", func() {
		k.withoutRefusals(func() {
			k.follow("Upgrade, or change a setting", "helm upgrade", "helm upgrade --set-file topics=more.yaml")
		})
	})
	logs := k.sh("for n in 0 1 2; do kubectl logs narad-$n; done")
	require.Contains(k, logs, "level=INFO")
	for line := range strings.Lines(logs) {
		require.NotRegexp(k, "level=ERROR|cluster recover|lost for good", line)
	}
	k.sh("kubectl exec narad-0 -- narad topic info declared")
}

func refuseMistakes(k *kube) {
	k.refused(upgrade+"--set replicaCount=5", "replicaCount")
	k.refused(upgrade+"--set config.log.levle=debug", "log.levle")
	k.refused(upgrade+"--set-string 'topics=topics: {a: {replcas: 3}}'", "replcas")
	k.refused(upgrade+`--set-literal 'topics=topics: {a: {max-deliveries: 1, dead-letter: daed}}'`, "daed does not exist")
}

func (k *kube) deployedRevision() string {
	return k.sh(`helm history narad | awk '$7 == "deployed" {printf $1}'`)
}

// A mistake that gets past the check stays with one pod.
func rollBack(k *kube) {
	revision := k.deployedRevision()
	k.judged("stop,crash:all", func() {
		k.sh("helm upgrade narad deploy/helm/narad --reset-then-reuse-values --no-hooks --set config.log.levle=debug")
		// A change to a pod has the kubelet refresh its mounted files now, and not within a minute.
		k.sh("kubectl annotate pod narad-0 refreshed=true")
		k.until("kubectl logs narad-2 | grep -q log.levle")
		_, _ = k.try("kubectl exec narad-0 -- /app/handle crash") // the command may end with its container
		k.until("kubectl get pod narad-0 -o jsonpath='{.status.containerStatuses[0].restartCount}' | grep -v '^0'")
		back, _ := k.try("kubectl wait pod/narad-0 --for=condition=Ready --timeout=90s")
		k.sh("REVISION=" + revision + k.recipe("kubernetes.md", "Roll back"))
		require.Contains(k, back, "condition met")
	})
}

func scaleUpAndDown(k *kube) {
	withThree := k.deployedRevision()
	k.judged("move,stop", func() {
		k.follow("Add a node")
		k.until("kubectl exec narad-0 -- narad cluster status")
		k.refused(upgrade+"--set replicas=3", "narad cluster decommission narad-3 --wait")
		k.refused("helm rollback narad "+withThree, "narad cluster decommission narad-3 --wait")
		k.sh("REVISION=" + k.deployedRevision() + k.recipe("kubernetes.md", "Roll back"))
		k.follow("Remove a node")
	})
}

func evict(k *kube) {
	eviction := func(pod string) string {
		return `echo '{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"` + pod + `"}}' |
			kubectl create --raw /api/v1/namespaces/` + k.namespace + "/pods/" + pod + "/eviction -f -"
	}
	k.awaitHealthy()
	k.judged("stop", func() {
		k.withoutRefusals(func() {
			uid := k.sh("kubectl get pod narad-1 -o jsonpath='{.metadata.uid}'")
			k.until(eviction("narad-1"))
			out, _ := k.try(eviction("narad-2"))
			require.Contains(k, out, "disruption budget")
			k.until("kubectl get pod narad-1 -o jsonpath='{.metadata.uid}' | grep -v " + uid)
			k.awaitHealthy()
		})
	})
}

func loseClaim(k *kube) {
	k.judged("lose-disk", func() {
		k.follow("Replace a lost volume")
		k.awaitHealthy()
	})
}

func backUpAndRestore(k *kube) {
	k.sh("kubectl exec narad-0 -- narad topic purge orders --force")
	k.sh("kubectl exec narad-0 -- narad pub orders job --count 70")
	k.follow("Export and import a topic")
	k.sh("kubectl exec narad-0 -- narad topic rm orders --force")
	k.follow("Declare topics")
	require.Contains(k, k.follow("Import"), "imported 70 messages")

	// A cluster need not have snapshots, so the volume itself stands in for its restored copy.
	k.judged("stop,lose-disk", func() {
		k.sh(k.recipe("backup.md", "On Kubernetes", " pvc/data-narad-1", ""))
		k.sh(k.recipe("backup.md", "Mark the restored volume"))
		k.awaitHealthy()
	})
	k.awaitBacklog(70)
}

// podRevision identifies the pod template. If it changes, every pod is about to be replaced.
func (k *kube) podRevision() string {
	const get = "kubectl get statefulset narad -o jsonpath='{.status.updateRevision}'"
	k.until(get + " | grep -q narad")
	return k.sh(get)
}

// The claims stay as they are, because a cluster need not be able to expand them.
func growVolumes(k *kube) {
	const pods = "kubectl get pods -l app.kubernetes.io/name=narad -o jsonpath='{.items[*].metadata.uid}'"
	k.sh("kubectl rollout restart statefulset/narad && kubectl rollout status statefulset/narad --timeout 5m")
	before, revision := k.sh(pods), k.podRevision()
	k.follow("Grow the volumes", "kubectl patch pvc", ": kubectl patch pvc", "100Gi", "2Gi")
	require.Equal(k, before, k.sh(pods))
	require.Equal(k, revision, k.podRevision())
}

func resetPassword(k *kube) {
	k.sh("echo forgotten-password | kubectl exec -i narad-0 -- narad user passwd admin --new-password-stdin")
	k.until("! kubectl exec narad-0 -- narad topic ls")
	k.refused(upgrade+"--set config.log.levle=debug", "log.levle") // its values must not be used
	revision := k.podRevision()
	k.follow("Reset the admin's password")
	require.Equal(k, revision, k.podRevision())
	k.awaitHealthy()
}

func rotateSecret(k *kube) {
	k.sh("kubectl exec narad-0 -- narad user key add admin")
	k.judged("stop", func() {
		k.withoutRefusals(func() { require.Contains(k, k.follow("Rotate the cluster secret"), "encrypted") })
	})
	k.requireSecretInUse("narad-auth")
}

// requireSecretInUse fails unless every pod has started since the Secret last changed.
func (k *kube) requireSecretInUse(name string) {
	changed := k.sh("kubectl get secret " + name + ` --show-managed-fields \
		-o jsonpath='{range .metadata.managedFields[*]}{.time}{"\n"}{end}' | sort | tail -1`)
	for started := range strings.FieldsSeq(k.sh(`kubectl get pods -l app.kubernetes.io/name=narad \
		-o jsonpath='{.items[*].metadata.creationTimestamp}'`)) {
		require.GreaterOrEqual(k, started, strings.TrimSpace(changed))
	}
}

// byValues has the chart create the Secret, with a new cluster secret.
const byValues = `--set auth.existingSecret=,auth.adminPassword="$NARAD_PASS",auth.clusterSecret=` +
	"a-new-secret-that-is-long-enough-for-access-keys "

func rotateSecretByValues(k *kube) {
	k.refused(upgrade+byValues, "keep the old one as the previous secret")
	k.judged("stop", func() {
		k.withoutRefusals(func() {
			k.sh(upgrade + byValues + `--set-string auth.clusterSecretPrevious="$(` +
				`kubectl get secret narad-auth -o jsonpath='{.data.cluster-secret}' | base64 -d)"`)
		})
	})
	k.requireSecretInUse("narad")
}

// The volumes and the Secret outlive the release, and a new one must go on with both.
func reinstall(k *kube) {
	k.sh("helm get values narad -o yaml >values.yaml && helm uninstall narad")
	k.until(`[ -z "$(kubectl get pods -l app.kubernetes.io/name=narad -o name)" ]`)
	const install = "helm install narad deploy/helm/narad -f values.yaml --wait "
	out, _ := k.try(install + "--set auth.adminPassword=another-password")
	require.Contains(k, out, "set auth.existingSecret=narad")
	k.sh(install + "--set auth.existingSecret=narad && helm test narad")
	k.awaitBacklog(70)
}
