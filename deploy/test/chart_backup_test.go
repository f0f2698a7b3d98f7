//go:build integration

package test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// setIn returns the values that the commands under a heading of the Kubernetes page set.
func setIn(t *testing.T, heading string) string {
	set := regexp.MustCompile(`--set(?:-string)? (\S+)`).FindStringSubmatch(guide(t, "kubernetes.md", heading))
	require.NotNil(t, set)
	return set[1]
}

// runPod runs a pod that reaches the Service, and mounts the claim narad-backups, which is a volume.
func (c *cluster) runPod(r release, spec object, volume string) (string, error) {
	t, main := c.t, spec.at("containers").list()[0]
	mount := main.at("volumeMounts").list()[0]
	claim := spec.at("volumes").find(mount.at("name")).at("persistentVolumeClaim.claimName")
	require.Equal(t, "narad-backups", claim.value)
	port := r["Service/narad"].at("spec.ports").list()[0].at("port")
	own := strings.NewReplacer("//narad:"+port.String(), "//"+c.nodes[0].API, mount.at("mountPath").String(), volume)

	binary, err := testcluster.Binary()
	require.NoError(t, err)
	command := []string{binary}
	for _, arg := range main.at("args").list() {
		command = append(command, own.Replace(arg.String()))
	}
	env := []string{"HOME=/nonexistent", "TMPDIR=/nonexistent"} // its root file system is read-only
	for _, v := range r.environment(t, main, "") {
		env = append(env, own.Replace(v))
	}
	return run("/", env, command...)
}

// The CronJob of the Kubernetes page saves a cluster night after night, and its pod restores another.
func TestChartBacksUpEveryNight(t *testing.T) {
	needs(t, "helm")
	require.NotContains(t, render(t, "narad", minimal), "CronJob/narad-backup")
	values := minimal + "," + setIn(t, "Back up every night") + ",backup.keep=2"
	r, volume := render(t, "narad", values), t.TempDir()
	require.NoError(t, os.Mkdir(volume+"/lost+found", 0))
	old := boot(t, r.pods(t, "narad"))
	admin := old.nodes[1].admin()
	_, err := admin.CreateTopic(t.Context(), client.TopicSpec{Name: "orders", Replicas: 3})
	require.NoError(t, err)

	var latest string
	nights := []string{"monday", "tuesday", "wednesday"}
	for _, night := range nights {
		require.NoError(t, admin.Produce(t.Context(), client.Outgoing{Topic: "orders", Payload: []byte(night)}))
		log, err := old.runPod(r, r["CronJob/narad-backup"].at("spec.jobTemplate.spec.template.spec"), volume)
		require.NoError(t, err)
		latest = filepath.Base(regexp.MustCompile(`messages in (\S+), as of`).FindStringSubmatch(log)[1])
	}
	kept, err := filepath.Glob(volume + "/*/backup.json")
	require.NoError(t, err)
	require.Len(t, kept, 2)
	for _, n := range old.nodes {
		require.NoError(t, n.Kill())
	}

	name := strings.ReplaceAll(setIn(t, "Restore a nightly backup"), `"$backup"`, latest)
	r = render(t, "narad", values, "--set-string", name)
	fresh := boot(t, r.pods(t, "narad"))
	_, err = fresh.runPod(r, r["Pod/narad-restore"].at("spec"), volume)
	require.NoError(t, err)
	require.Equal(t, nights, fresh.nodes[2].payloadsOf("orders"))
}
