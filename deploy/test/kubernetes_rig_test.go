//go:build integration

package test

import (
	"archive/tar"
	"bufio"
	"bytes"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

var (
	kubeContext = flag.String("context", "", "the Kubernetes context in which TestKubernetes may create a namespace")
	loadCommand = flag.String("load", "", "a command that makes the image archive in its last argument available to the cluster")
	repository  = flag.String("image", "localhost/narad-test", "the name of that image, without a tag")
	chartDir    = flag.String("chart", chart, "the chart that TestKubernetes installs")
)

// kubeTimeout bounds each wait for the cluster.
const kubeTimeout = 4 * time.Minute

// kube is a namespace in a real cluster, with a directory from which the manual's commands run.
type kube struct {
	*testing.T
	dir, namespace string
	env            []string
	server         string // the URL at which this machine reaches the Service
}

// newKube creates the namespace and loads the image. Its kubeconfig has no other context, so that
// no command can reach another cluster.
func newKube(t *testing.T) *kube {
	k := &kube{T: t, dir: t.TempDir(), namespace: "narad-test-" + strings.ToLower(rand.Text()[:8])}
	config, err := run("", nil, "kubectl", "config", "view", "--minify", "--flatten", "--context", *kubeContext)
	require.NoError(t, err)
	write(t, k.dir+"/kubeconfig", config)
	image := *repository + ":" + k.namespace
	k.env = []string{
		"KUBECONFIG=" + k.dir + "/kubeconfig", "HELM_NAMESPACE=" + k.namespace, "HELM_KUBECONTEXT=" + *kubeContext,
		"IMAGE=" + image, "WORKER_IMAGE=" + image, "NARAD_CONFIG_DIR=" + k.dir,
	}
	chart, err := filepath.Abs(*chartDir)
	require.NoError(t, err)
	require.NoError(t, os.CopyFS(k.dir+"/deploy/helm/narad", os.DirFS(chart)))

	k.sh("kubectl config set-context --current --namespace " + k.namespace)
	k.buildImage(image, strings.TrimSpace(k.sh("kubectl get nodes -o jsonpath='{.items[0].status.nodeInfo.architecture}'")))
	k.sh(*loadCommand + " " + k.dir + "/image.tar")
	k.sh("kubectl create namespace " + k.namespace)
	t.Cleanup(func() {
		// A node that is stopped together with the others would wait for them.
		_, _ = k.try("kubectl delete statefulset,deployment,pod --all --force --grace-period 0")
		k.sh("kubectl delete namespace --wait=false " + k.namespace)
	})
	k.sh("kubectl label namespace " + k.namespace + " pod-security.kubernetes.io/enforce=restricted")
	return k
}

// buildImage writes an archive like the image of Dockerfile.binary, with the application added. It
// also builds narad-sim for this machine.
func (k *kube) buildImage(name, arch string) {
	build := func(env []string, out, pkg string) []byte {
		_, err := run("", env, "go", "build", "-o", filepath.Join(k.dir, out), pkg)
		require.NoError(k, err)
		program, err := os.ReadFile(filepath.Join(k.dir, out))
		require.NoError(k, err)
		return program
	}
	build(nil, "narad-sim", "narad/cmd/narad-sim")
	static := []string{"CGO_ENABLED=0", "GOOS=linux", "GOARCH=" + arch}
	layer := k.archive(map[string][]byte{
		"usr/local/bin/narad": build(static, "narad", "narad/cmd/narad"),
		"app/handle":          build(static, "handle", "narad/deploy/test/app"),
	})
	config := fmt.Appendf(nil, `{"os":"linux","architecture":%q,"rootfs":{"type":"layers","diff_ids":["sha256:%x"]},
		"config":{"User":"65532:65532","Entrypoint":["/usr/local/bin/narad"],
		"Env":["PATH=/usr/local/bin","NARAD_HEALTH_URL_FILE=/dev/shm/narad-url"]}}`, arch, sha256.Sum256(layer))
	manifest := fmt.Appendf(nil, `[{"Config":"config.json","RepoTags":[%q],"Layers":["layer.tar"]}]`, name)
	image := k.archive(map[string][]byte{"layer.tar": layer, "config.json": config, "manifest.json": manifest})
	write(k.T, k.dir+"/image.tar", string(image))
}

func (k *kube) archive(files map[string][]byte) []byte {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for _, name := range slices.Sorted(maps.Keys(files)) {
		require.NoError(k, w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(files[name]))}))
		_, err := w.Write(files[name])
		require.NoError(k, err)
	}
	require.NoError(k, w.Close())
	return b.Bytes()
}

// step runs a subtest, and shows the state of the pods if it fails.
func (k *kube) step(name string, do func(k *kube)) bool {
	return k.Run(name, func(t *testing.T) {
		sub := *k
		sub.T = t
		defer func() {
			if t.Failed() {
				state, _ := sub.try(`kubectl get pods,pvc -o wide; kubectl get events | tail -10
					for pod in $(kubectl get pods -o name); do echo "== $pod"; kubectl logs --tail 10 "$pod"; done; true`)
				t.Log(state)
			}
		}()
		do(&sub)
	})
}

// try runs a script, and returns its output and its errors together.
func (k *kube) try(script string) (string, error) {
	return run(k.dir, k.env, "sh", "-c", "exec 2>&1\n"+script)
}

func (k *kube) sh(script string) string {
	k.Helper()
	out, err := k.try(script)
	require.NoError(k, err)
	return out
}

// refused runs a script that must fail with a text, and must replace and restart no node.
func (k *kube) refused(script, text string) {
	k.Helper()
	const nodes = `kubectl get statefulset narad -o jsonpath='{.spec.replicas} {.status.updateRevision}'
		kubectl get pods -l app.kubernetes.io/name=narad \
			-o jsonpath='{.items[*].metadata.uid} {.items[*].status.containerStatuses[0].restartCount}'`
	before := k.sh(nodes)
	out, err := k.try(script)
	require.Error(k, err, out)
	logged, _ := k.try("kubectl logs narad-check") // an older Helm does not print it
	require.Contains(k, out+logged, text)
	require.Equal(k, before, k.sh(nodes))
}

// recipe returns the commands under a heading of a page in docs/operations. It replaces pairs of
// strings, each of which must occur.
func (k *kube) recipe(page, heading string, oldNew ...string) string {
	script := strings.ReplaceAll(guide(k.T, page, heading), "\n    ", "\n") + "\n"
	for i := 0; i < len(oldNew); i += 2 {
		require.Contains(k, script, oldNew[i])
	}
	script = strings.NewReplacer(oldNew...).Replace(script)
	return strings.ReplaceAll(script, "--timeout 30m", "--timeout "+kubeTimeout.String())
}

func (k *kube) follow(heading string, oldNew ...string) string {
	k.Helper()
	return k.sh(k.recipe("kubernetes.md", heading, oldNew...))
}

// until repeats a script until it succeeds.
func (k *kube) until(script string) {
	k.Helper()
	for deadline := time.Now().Add(kubeTimeout); ; time.Sleep(time.Second) {
		_, err := k.try(script)
		if err == nil {
			return
		}
		require.True(k, time.Now().Before(deadline), "%v", err)
	}
}

func (k *kube) awaitHealthy() {
	k.Helper()
	k.until(`kubectl rollout status statefulset/narad --watch=false | grep -q complete &&
		kubectl exec narad-0 -- narad cluster status`)
}

// clientsPod runs "app clients".
const clientsPod = `
apiVersion: v1
kind: Pod
metadata: {name: clients}
spec:
  enableServiceLinks: false
  securityContext: {runAsNonRoot: true, seccompProfile: {type: RuntimeDefault}}
  containers:
    - name: clients
      image: $IMAGE
      command: [/app/handle, clients]
      env: [{name: NARAD_PASS, valueFrom: {secretKeyRef: {name: narad-auth, key: admin-password}}}]
      securityContext: {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
`

// startClients starts the pod of clientsPod, and keeps a port forwarded to it.
func (k *kube) startClients() {
	k.sh(`kubectl exec narad-0 -- narad topic add probe-1 &&
		kubectl exec narad-0 -- narad topic add probe-3 --replicas 3 &&
		kubectl create -f - <<END &&` + clientsPod + "END\nkubectl wait pod/clients --for=condition=Ready --timeout=2m")
	password := k.sh("kubectl get secret narad-auth -o jsonpath='{.data.admin-password}' | base64 -d")
	k.env = append(k.env, "NARAD_USER=admin", "NARAD_PASS="+password)

	free, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(k, err)
	_, port, _ := net.SplitHostPort(free.Addr().String())
	require.NoError(k, free.Close())
	k.server = "http://127.0.0.1:" + port
	ctx, env := k.Context(), append(os.Environ(), k.env...)
	go func() {
		for ; ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
			running, stop := context.WithCancel(ctx)
			go stopWhenSilent(running, stop, k.server+"/readyz")
			forward := exec.CommandContext(running, "kubectl", "port-forward", "pod/clients", port+":7942")
			forward.Env = env
			_ = forward.Run() // it ends when a connection is reset
			stop()
		}
	}()
	require.Eventually(k, func() bool { return probe(k.server+"/readyz") == nil }, kubeTimeout, time.Second)
}

// stopWhenSilent calls stop once a request to url has timed out. A port-forward can hang for good,
// and still accept connections.
func stopWhenSilent(ctx context.Context, stop func(), url string) {
	c := http.Client{Timeout: 10 * time.Second, Transport: &http.Transport{DisableKeepAlives: true}}
	for ; ctx.Err() == nil; time.Sleep(time.Second) {
		resp, err := c.Get(url)
		if err == nil {
			resp.Body.Close()
		} else if os.IsTimeout(err) {
			stop()
		}
	}
}

// withoutRefusals requires that the Service accepts every produce while do runs.
func (k *kube) withoutRefusals(do func()) {
	before := k.sh("kubectl logs clients")
	began := time.Now()
	do()
	lines := strings.TrimPrefix(k.sh("kubectl logs clients"), before)
	accepted := strings.Count(lines, "accepted\n")
	k.Logf("%d produces were accepted in %v", accepted, time.Since(began).Round(time.Second))
	require.Empty(k, strings.ReplaceAll(lines, "accepted\n", ""))
	require.Positive(k, accepted)
}

// judged runs do as a fault of these kinds, while "narad-sim check" records its clients' history.
func (k *kube) judged(kinds string, do func()) {
	// The fault's command reports its start through one pipe, and waits for the end of another.
	begun, begin, err := os.Pipe()
	require.NoError(k, err)
	defer begun.Close()
	ended, end, err := os.Pipe()
	require.NoError(k, err)
	defer end.Close()

	var verdict strings.Builder
	check := exec.CommandContext(k.Context(), k.dir+"/narad-sim", "check", "--server", k.server,
		"--rate=40", "--duration=1s", "--interval=3s", "--timeout=15m", "--slack=3s",
		"--fault", kinds+"=echo >&3 && cat <&4")
	check.Dir, check.Env = k.dir, append(os.Environ(), k.env...)
	check.Stdout, check.Stderr, check.ExtraFiles = &verdict, &verdict, []*os.File{begin, ended}
	require.NoError(k, check.Start())
	begin.Close()
	ended.Close()

	if _, err := bufio.NewReader(begun).ReadString('\n'); err == nil {
		do()
	}
	end.Close()
	require.NoError(k, check.Wait(), "%s", &verdict)
	lines := strings.Split(strings.TrimSpace(verdict.String()), "\n")
	k.Log(lines[len(lines)-1])
}
