//go:build integration

package test

import (
	"crypto/rand"
	"flag"
	"fmt"
	"io"
	"os"
	"regexp"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

var (
	distDir   = flag.String("dist", "", `run containers from the archive of "make dist" in this directory`)
	pythonDir = flag.String("python", "", "a conda environment with boto3, for a client's container")
)

// Someone who has only a release archive can follow the manual. The parts run in turn, because they
// publish the same ports.
func TestContainers(t *testing.T) {
	if *distDir == "" {
		t.Skip("runs with make container-test")
	}
	a := archive{t, t.TempDir(), "narad-test-" + strings.ToLower(rand.Text()[:6])}
	a.sh(fmt.Sprintf("tar --strip-components 1 -xzf %q/narad-*-linux-%s.tar.gz", *distDir, runtime.GOARCH))
	a.follow("Build the image")
	a.atEnd("docker rmi narad")
	for _, part := range []struct {
		name string
		run  func(archive)
	}{
		{"development", archive.development},
		{"ElasticMQ", archive.elasticMQ},
		{"password", archive.password},
		{"any user", archive.anyUser},
		{"config file", archive.configFile},
		{"unwritable volume", archive.unwritableVolume},
		{"cluster", archive.cluster},
	} {
		t.Run(part.name, func(t *testing.T) { part.run(archive{t, a.dir, a.name}) })
	}
}

// Only the image from a binary is run, so the one from source must not differ in anything else.
func TestDockerfilesAgree(t *testing.T) {
	_, settings, found := strings.Cut(shipped(t, "Dockerfile.binary"), " narad /usr/local/bin/narad\n")
	require.True(t, found)
	require.True(t, strings.HasSuffix(shipped(t, "Dockerfile"), settings))
}

// The Docker of Debian 12 builds without BuildKit, as does any that lacks the buildx plugin.
func TestDockerfilesNeedNoBuildKit(t *testing.T) {
	for _, name := range []string{"Dockerfile", "Dockerfile.binary"} {
		require.NotRegexp(t, `--(chmod|link|mount)|<<`, shipped(t, name))
	}
}

// archive is an unpacked release, in which a test runs commands.
type archive struct {
	t    *testing.T
	dir  string
	name string // of the image and the Compose project, and the start of all other names
}

var (
	imageName  = regexp.MustCompile(`(?m) narad( \.)?$`)
	objectName = regexp.MustCompile(`\bnarad(-(dev|node|reset|data|app))\b`)
)

// renamed keeps the test away from the images, containers and volumes of whoever runs it.
func (a archive) renamed(text string) string {
	return objectName.ReplaceAllString(imageName.ReplaceAllString(text, " "+a.name+"${1}"), a.name+"${1}")
}

func (a archive) try(script string) (string, error) {
	return run(a.dir, []string{"COMPOSE_PROJECT_NAME=" + a.name}, "timeout", "300", "sh", "-ec", a.renamed(script))
}

func (a archive) sh(script string) string {
	a.t.Helper()
	out, err := a.try(script)
	require.NoError(a.t, err)
	return out
}

// await repeats a script until it succeeds.
func (a archive) await(script string) {
	a.t.Helper()
	require.EventuallyWithT(a.t, func(t *assert.CollectT) {
		_, err := a.try(script)
		require.NoError(t, err)
	}, 3*testcluster.Timeout, time.Second)
}

func (a archive) awaitHealthy(container string) {
	a.t.Helper()
	a.await("docker inspect -f '{{.State.Health.Status}}' " + container + " | grep -x healthy")
}

func (a archive) atEnd(script string) { a.t.Cleanup(func() { a.sh(script) }) }

func (a archive) follow(heading string) string { return a.sh(guide(a.t, "containers.md", heading)) }

// requireSQS requires the SQS API on a published port. It rejects an unsigned request in its own
// words.
func (a archive) requireSQS(port int) {
	resp, err := web.Get(fmt.Sprintf("http://127.0.0.1:%d/?Action=ListQueues", port))
	require.NoError(a.t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	require.NoError(a.t, err)
	require.Contains(a.t, string(body), "MissingAuthenticationToken")
}

func (a archive) development() {
	a.atEnd("docker rm -fv narad-dev")
	require.Contains(a.t, a.follow("A queue for development"), "\ncoffee\n")
	require.NoError(a.t, probe("http://127.0.0.1:7942/status"))
	a.requireSQS(9324)
}

// boto3App completes the manual's service "app". Its image is empty, so that it needs no registry,
// and it borrows Python and libc from this machine.
const boto3App = `
services:
  app:
    image: narad-app
    volumes: ["%s:/python:ro", "/lib:/lib:ro", "/lib64:/lib64:ro"]
    entrypoint:
      - /python/bin/python
      - -c
      - |
        import boto3
        queue = boto3.resource("sqs").get_queue_by_name(QueueName="mail")
        queue.send_message(MessageBody="hello")
        print("received", queue.receive_messages(WaitTimeSeconds=20)[0].body)
`

func (a archive) elasticMQ() {
	if _, err := os.Stat(*pythonDir); err != nil {
		a.t.Skip("boto3 is not installed")
	}
	a.dir = a.t.TempDir()
	write(a.t, a.dir+"/compose.yaml", a.renamed(guide(a.t, "containers.md", "Replace ElasticMQ")))
	write(a.t, a.dir+"/compose.override.yaml", a.renamed(fmt.Sprintf(boto3App, *pythonDir)))
	write(a.t, a.dir+"/queues.yaml", "queues: {mail: {replicas: 3}}")
	a.atEnd("docker compose down -v; docker rmi narad-app")
	a.sh("chmod 644 queues.yaml; tar -c queues.yaml | docker import - narad-app; docker compose up -d")
	a.sh("docker wait $(docker compose ps -aq app)")
	logs := a.sh("docker compose logs 2>&1")
	require.Contains(a.t, logs, "received hello")
	require.Contains(a.t, logs, "keeps one copy")
}

func (a archive) password() {
	a.atEnd("docker rm -f narad-node; docker rm -f narad-reset; docker volume rm narad-data")
	a.follow("A node with a password")
	a.awaitHealthy("narad-node")
	require.ErrorContains(a.t, probe("http://127.0.0.1:7942/v1/topics"), "401")

	a.follow("A lost admin password")
	a.await("./narad -s 127.0.0.1:7942 -u admin --password-stdin topic info orders <secrets/admin")
	require.ErrorContains(a.t, probe("http://127.0.0.1:7942/v1/topics"), "401")
}

func (a archive) anyUser() {
	a.atEnd("docker rm -fv narad-node")
	a.sh("docker run -d --name narad-node --user 1234:5678 --read-only --cap-drop ALL narad")
	a.awaitHealthy("narad-node")
	a.sh(`docker cp narad-node:/var/lib/narad/admin-password .
		docker exec -i narad-node narad -u admin --password-stdin topic add orders <admin-password`)
}

// The health check finds a server whose port and TLS are not in the environment.
func (a archive) configFile() {
	a.atEnd("docker rm -fv narad-node")
	write(a.t, a.dir+"/conf/config.json", `{"http": {"tls_cert_file": "/conf/crt", "tls_key_file": "/conf/key"}}`)
	a.sh(`openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=queue -keyout conf/key -out conf/crt
		chmod -R a+rX conf
		docker run -d --name narad-node --read-only -v "$PWD/conf:/conf:ro" ` + a.name +
		" serve --config /conf/config.json --port 8443")
	a.awaitHealthy("narad-node")
}

func (a archive) unwritableVolume() {
	_, err := a.try(`mkdir -m 755 mine; docker run --rm -v "$PWD/mine:/var/lib/narad" narad`)
	require.ErrorContains(a.t, err, "chown -R 65532:65532 /var/lib/narad")
}

// The shipped Compose files lose nothing in a rolling recreate under load, nor with a lost volume.
func (a archive) cluster() {
	t := a.t
	if os.Getenv("WITHOUT_LIMITS") != "" {
		write(t, a.dir+"/deploy/compose.yaml",
			shipped(t, "compose.yaml", "mem_limit: 1g", "", "ulimits: {nofile: 65536}", ""))
	}
	const compose = "docker compose -f deploy/compose.yaml -f deploy/compose.sqs.yaml "
	a.atEnd(compose + "down -v --remove-orphans --rmi local")
	// The environment overrides the password that the manual generates.
	t.Setenv("NARAD_ADMIN_PASSWORD", adminPassword)
	a.sh(guide(t, "production.md", "Compose"))
	const status = `./narad -s 127.0.0.1:7942 -u admin -p "$NARAD_ADMIN_PASSWORD" cluster status`
	a.await(status)

	c := &cluster{t: t}
	for i := range 3 {
		n := &node{t: t}
		n.host, n.API = fmt.Sprint("narad-", i), fmt.Sprint("127.0.0.1:", 7942+2*i)
		c.nodes = append(c.nodes, n)
	}
	spec := client.TopicSpec{Name: "orders", Replicas: 3, VisibilityMs: 2000}
	_, err := c.nodes[0].admin().CreateTopic(t.Context(), spec)
	require.NoError(t, err)
	a.await(status)
	load := c.produceEverywhere("orders")

	// replace ends a container with a script, and starts a new one that also serves SQS.
	replace := func(i int, end string) {
		service := c.nodes[i].host
		load.awaitProgress("before replacing " + service)
		load.unready[i].Store(true)
		a.sh(end)
		load.awaitProgress("without " + service)
		a.sh(compose + "up -d --force-recreate " + service)
		a.awaitHealthy("$(" + compose + "ps -q " + service + ")")
		a.await(status)
		a.requireSQS(9324 + i)
		load.unready[i].Store(false)
	}
	for i, n := range c.nodes {
		replace(i, compose+"stop "+n.host)
	}
	replace(1, compose+"kill narad-1; "+compose+"rm -fs narad-1; docker volume rm "+a.name+"_narad-1")
	receive(t, c.nodes[1].admin()).await(t, load.stop())

	a.follow("In a cluster")
	a.await("./narad -s 127.0.0.1:7946 -u admin --password-stdin cluster status <deploy/admin-password")
	require.ErrorContains(t, probe("http://127.0.0.1:7942/v1/topics"), "401")
}
