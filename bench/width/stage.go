package width

import (
	"context"
	"errors"
	"hash/fnv"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"

	"narad/client"
	"narad/internal/testutil/testcluster"
)

// The login of every request. A server without security ignores it.
const admin, password = "admin", "the password of a benchmark"

// stage is the servers of a scene at one size.
type stage struct {
	options Options
	size    int
	dir     string
	cluster *testcluster.Cluster
	client  *client.Client
	plain   *http.Client  // for HTTP and SQS
	sqsURL  func() string // of the first node
	topics  []string      // those that the scene's fill has created
}

func newStage(o Options, s *scene, binary string, size int) (_ *stage, err error) {
	st := &stage{options: o, size: size}
	if st.dir, err = os.MkdirTemp(o.Dir, "stage-"); err != nil {
		return nil, err
	}
	if st.cluster, err = launch(s, binary, st.dir); err != nil {
		return nil, err
	}
	st.findSQS()
	st.plain = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
	if st.client, err = client.New(st.urls(), client.Options{Username: admin, Password: password}); err != nil {
		st.cluster.Close()
		return nil, err
	}
	return st, nil
}

func launch(s *scene, binary, dir string) (*testcluster.Cluster, error) {
	// Zeroing a whole WAL file would outweigh the I/O of whichever row it happens to fall in.
	const config = `{"storage": {"ingress_wal_prealloc": false}}`
	env := append([]string{"NARAD_SQS_ADDR=127.0.0.1:0", "NARAD_ADMIN_PASSWORD=" + password}, s.env...)
	c, err := testcluster.New(testcluster.Config{Binary: binary, Dir: dir, Nodes: max(s.nodes, 1), Env: env})
	if err != nil {
		return nil, err
	}
	for _, n := range c.Nodes {
		n.Args = append(n.Args, "--config", "config.json")
		err = errors.Join(err, os.WriteFile(filepath.Join(n.Dir, "config.json"), []byte(config), 0o600))
	}
	if err == nil {
		err = testcluster.StartAll(c.Nodes...)
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

func (st *stage) close() {
	st.client.Close()
	st.plain.CloseIdleConnections()
	st.cluster.Close()
	_ = os.RemoveAll(st.dir) // the caller of Run removes what is left
}

// first returns the node that gets the requests of HTTP and SQS.
func (st *stage) first() *testcluster.Node { return st.cluster.Nodes[0] }

// findSQS sets sqsURL. The port differs for each start.
func (st *stage) findSQS() {
	st.sqsURL = sync.OnceValue(func() string { return "http://" + st.first().Process().Listener("sqs") })
}

// reboot ends the first node, and starts it again.
func (st *stage) reboot(end func(*testcluster.Node) error) error {
	if err := end(st.first()); err != nil {
		return err
	}
	st.plain.CloseIdleConnections()
	st.findSQS()
	return testcluster.StartAll(st.first())
}

func (st *stage) urls() string {
	var urls []string
	for _, n := range st.cluster.Nodes {
		urls = append(urls, n.URL())
	}
	return strings.Join(urls, ",")
}

// play calls do, and returns what it has measured. Its inputs depend only on the seed, the name and
// the size, so every build and round gets the same.
func (st *stage) play(ctx context.Context, name string, v via, do func(*run)) (Cost, error) {
	stream := fnv.New64a()
	stream.Write([]byte(name))
	r := &run{stage: st, via: v, rand: rand.New(rand.NewPCG(st.options.Seed, stream.Sum64()))}
	r.ctx, r.fail = context.WithCancelCause(ctx)
	defer r.fail(nil)
	do(r)
	return r.cost, context.Cause(r.ctx)
}
