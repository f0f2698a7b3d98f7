package server

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	clusternode "narad/cluster/node"
	"narad/cluster/remote"
	"narad/engine"
	"narad/engine/private"
	"narad/internal/metastore"
	"narad/internal/metastore/metastoretest"
	"narad/internal/secretbox"
	"narad/server/broker/auth"
	"narad/sim/simcluster"
)

// hookedStore is a replica whose changes go through Store.
type hookedStore struct {
	metastore.Store
	replicated
}

type replicated struct{ metastore.Replicated }

// revocable removes the grants of the user "boss" from the state that plans see, while revoked is set.
type revocable struct{ revoked bool }

func (a *revocable) hook(store metastore.Replicated) metastore.Replicated {
	return hookedStore{metastore.Intercept(store, func(plan metastore.Plan) error {
		return store.Propose(func(s *metastore.State) (metastore.Change, error) {
			if a.revoked {
				s = withoutGrants(s, "boss")
			}
			return plan(s)
		})
	}), replicated{store}}
}

// withoutGrants returns the state that would follow s if a user's grants were removed.
func withoutGrants(s *metastore.State, user string) (next *metastore.State) {
	scratch := metastore.Intercept(metastoretest.NewStore(), func(plan metastore.Plan) error {
		change, err := plan(s)
		if err == nil {
			next, err = s.Apply(change)
		}
		return err
	})
	if err := scratch.SetGrants(user, nil, 1); err != nil {
		panic(err)
	}
	return next
}

// strictRemote passes the attach checks but rejects every record.
type strictRemote struct{}

func (r strictRemote) Connect(*metastore.Remote) (remote.Conn, error) { return r, nil }
func (strictRemote) Restricted() bool                                 { return true }
func (strictRemote) Close()                                           {}

func (strictRemote) Prepare(q remote.Request) (func() (remote.Response, error), func()) {
	r := remote.Response{Status: 400, Body: []byte(`{"error":"no","message_index":0}`)}
	switch {
	case q.Password == "":
		r.Status = 401
	case q.Path == "/v1/users":
		r.Status = 403
	case q.Body == nil:
		r = remote.Response{Status: 200, Body: []byte(`{"id":"one"}`)}
	}
	return func() (remote.Response, error) { return r, nil }, func() {}
}

func keysWith(s remote.Settings) *auth.Keys {
	return auth.NewKeys(auth.KeyOptions{Secret: s.Secret, PreviousSecret: s.PreviousSecret})
}

// Every route that changes metadata is called twice. The first time, the caller loses all rights
// between the handler's checks and the change. A new route must be added here.
func TestChangesAreGuarded(t *testing.T) {
	auth := &revocable{}
	remotes := remote.Settings{Connector: strictRemote{}, Secret: strings.Repeat("1", 32), HopEncrypted: true}
	config := simcluster.Config{Nodes: 5, Options: func(_ *simcluster.Member, o *clusternode.Options) {
		o.Store, o.Remote, o.Move.Rate = auth.hook(o.Store), remotes, 1
	}}
	covered := map[string]bool{"POST /v1/remotes/{name}/test": true} // it changes nothing
	simcluster.Run(t, config, func(c *simcluster.Cluster) {
		m := c.Members[0]
		m.Do(func(n *clusternode.Node) { addUsers(t, n.Metastore(), userGrants{"boss": grant("admin")}) })
		user := "boss"
		send := func(request, body string) *httptest.ResponseRecorder {
			method, path, _ := strings.Cut(request, " ")
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "/v1"+path, strings.NewReader(body))
			r.Header.Set(clientHeader, "test")
			r.SetBasicAuth(user, "pw")
			m.Do(func(n *clusternode.Node) {
				o := settings{Users: newAuthenticator(t, n.Metastore()), Cluster: n, Children: n.Fanout, Remotes: n.Remotes}
				o.Keys = keysWith(remotes)
				newServer(n, o).ServeHTTP(w, r)
			})
			covered[r.Pattern] = true
			return w
		}
		check := func(request, body string) {
			before := c.Quorum.State().Sequence()
			auth.revoked = true
			w := send(request, body)
			require.Equal(t, 403, w.Code, "%s %s: %s", request, body, w.Body)
			require.Equal(t, before, c.Quorum.State().Sequence(), request)
			auth.revoked = false
			w = send(request, body)
			require.Less(t, w.Code, 300, "%s %s: %s", request, body, w.Body)
			c.Sleep(15 * time.Second) // let quotas refill and the planner run
		}
		check("POST /users", `{"username":"ann","password":"p"}`)
		check("PUT /users/ann/grants", `{"grants":[]}`)
		check("POST /users/ann/grants", `{"grants":[{"action":"produce","patterns":["a"]}]}`)
		check("PUT /users/ann/password", `{"new_password":"q"}`)
		check("PUT /users/ann/password", `{"new_password":"r","keep_old_password":true}`)
		check("DELETE /users/ann/old-password", "")
		hashes := send("GET /users/ann/password-hashes", "").Body.String()
		check("PUT /users/ann/password-hashes", hashes)
		check("POST /users/ann/keys", "")
		ann, _ := c.Quorum.State().User("ann")
		check("DELETE /users/ann/keys/"+ann.AccessKeys[0].ID, "")
		check("DELETE /users/ann", "")

		const restoreLog = "/topics/" + metastore.RestoreLog
		check("POST "+restoreLog+"/restore", `{"backup_ms":1}`)
		check("POST /topics/saved/restore", `{"backup_ms":1}`)
		check("POST /topics/saved/restore", `{"backup_ms":1,"schemas":[true]}`)
		check("POST /topics/saved/restore?purge=true", `{"backup_ms":1}`)
		require.Equal(t, 204, send("DELETE /topics/saved", "").Code)
		require.Equal(t, 204, send("DELETE "+restoreLog, "").Code)

		// An owner needs no grants, so the topics that are changed below belong to root.
		check("POST /topics", `{"name":"own"}`)
		check("POST /topics", `{"name":"own-child","parent":"own"}`)
		user = "root"
		for _, setup := range [][2]string{
			{"DELETE /topics/own-child", ""}, {"DELETE /topics/own", ""},
			{"POST /topics", `{"name":"t"}`}, {"POST /topics", `{"name":"c","parent":"t"}`},
		} {
			require.Less(t, send(setup[0], setup[1]).Code, 300, setup)
		}
		user = "boss"
		check("POST /topics/t/children/c/pause", "")
		check("POST /topics/t/children/c/resume", "")
		check("DELETE /topics/t/children/c", "")
		check("POST /topics/t/children", `{"child":"c"}`)
		check("PATCH /topics/c", `{"partitions":4}`)
		check("POST /apply", `{"file":"topics: {c: {partitions: 5}}"}`)
		check("POST /apply", `{"file":"topics: {declared: {}}"}`)
		user = "root"
		require.Equal(t, 200, send("PATCH /topics/declared", `{"schedule":"@yearly"}`).Code)
		user = "boss"
		check("POST /topics/declared/schedule/run", "")
		user = "root"
		require.Equal(t, 204, send("DELETE /topics/declared", "").Code)
		user = "boss"
		check("POST /topics/c/pause", "")
		check("POST /topics/c/resume", "")
		check("POST /topics/c/purge", "")
		check("DELETE /topics/c", "")

		check("POST /remotes", `{"name":"r","url":"https://r","username":"u","password":"`+remotes.Secret+`"}`)
		check("PATCH /remotes/r", `{"limits":{"max_in_flight":2}}`)
		check("POST /topics/t/children", `{"child":"s","remote":"r"}`)
		check("DELETE /topics/s", "")
		check("POST /topics/t/children", `{"child":"s","remote":"r"}`)
		m.Produce("t", 0, "1")
		check("POST /topics/t/children/s/pause", "")
		check("POST /topics/t/children/s/resume", "")
		check("POST /topics/t/children/s/skip", `{"partition":0,"offset":0}`)
		check("DELETE /topics/t/children/s?force=true", "")
		rotate := func(secret string) {
			remotes.Secret, remotes.PreviousSecret = strings.Repeat(secret, 32), remotes.Secret
			for _, m := range c.Members {
				m.Stop()
				m.Start()
				m.AwaitReady()
			}
			check("POST /cluster/reencrypt-remotes", "")
		}
		rotate("2")
		check("DELETE /remotes/r", "")
		require.Equal(t, 201, send("POST /users/boss/keys", "").Code)
		rotate("3") // with only an access key to re-encrypt
		boss, _ := c.Quorum.State().User("boss")
		require.Equal(t, secretbox.Secret(remotes.Secret).Version(), boss.AccessKeys[0].KeyVersion)
		check("PATCH /topics/t", `{"schema":true}`)

		owner := c.Owner("t", 0).ID
		check("POST /cluster/members/"+owner+"/decommission", "")
		check("DELETE /cluster/members/"+owner+"/decommission", "")
		check("POST /cluster/moves/t/0/abort", "")
		c.Member("n5").Kill()
		c.Sleep(time.Minute)
		check("POST /cluster/members/n5/forget", "")
		check("POST /cluster/recover", "")
		send("POST /cluster/scrub", "")              // it changes no metadata
		send("POST /cluster/members/n4/replace", "") // nor does this
	})
	require.Empty(t, slices.DeleteFunc(Routes(), func(r string) bool { return covered[r] || !changesMetadata(r) }))
}

// Another change commits while eve's request waits for its turn.
func TestChangeIsOvertaken(t *testing.T) {
	recreate := func(owner string) func(metastore.Store) error {
		return func(s metastore.Store) error {
			topic, _ := s.Get("t")
			require.NoError(t, s.Delete("t", topic.ID))
			topic.ID, topic.Owner = "00000000000000ff", owner
			return s.Create(topic)
		}
	}
	for _, c := range []struct {
		other        func(metastore.Store) error
		method, path string
		status       int
		text         string
	}{
		{func(s metastore.Store) error { return s.DeleteUser("eve") }, "DELETE", "/t", 401, "credentials"},
		{func(s metastore.Store) error { return s.SetPassword("eve", []byte("x"), 1) }, "DELETE", "/t", 401, ""},
		{func(s metastore.Store) error { return s.SetGrants("eve", nil, 1) }, "POST", "", 403, ""},
		{recreate("admin"), "DELETE", "/t", 403, ""},
		{recreate("eve"), "DELETE", "/t", 409, "topic changed since it was read"},
	} {
		var other func(metastore.Store) error
		store := metastoretest.NewStore()
		var o engine.Options
		o.Metastore = metastore.Intercept(store, func(plan metastore.Plan) error {
			if other != nil {
				require.NoError(t, other(store))
			}
			return store.Propose(plan)
		})
		e, err := engine.OpenCore(t.TempDir(), o)
		require.NoError(t, err)
		n := newNode(t, settings{})
		n.engine = e
		eve := withEve(n)
		other = c.other
		body := map[string]string{"POST": `{"name":"u"}`}[c.method]
		r := n.do(c.method, "/v1/topics"+c.path, []byte(body), asClient, eve)
		require.Equal(t, c.status, r.status, r.body)
		require.Contains(t, r.body, c.text)
		require.Equal(t, []string{"t"}, store.State().TopicNames())
		require.NoError(t, e.Close())
	}
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// Even a request that proposes no change is rejected if the user's password changes before the body
// arrives.
func TestRevocationDuringTheBody(t *testing.T) {
	n := newNode(t, settings{})
	withEve(n)
	body := readerFunc(func(p []byte) (int, error) {
		require.NoError(t, n.engine.Metastore().SetPassword("eve", []byte("x"), 1))
		return copy(p, `{"partitions":3}`), io.EOF
	})
	w, r := httptest.NewRecorder(), httptest.NewRequest("PATCH", "/v1/topics/t", body)
	r.Header.Set(clientHeader, "test")
	r.SetBasicAuth("eve", "p")
	n.server.ServeHTTP(w, r)
	require.Equal(t, 401, w.Code, w.Body.String())
}

// withEve adds a user who owns topic t and may consume only from open*. It returns her credentials.
func withEve(n *node) string {
	secure(n.t, n)
	user := `{"username":"eve","password":"p","grants":[
		{"action":"create","patterns":["*"]},{"action":"consume","patterns":["open*"]}]}`
	require.Equal(n.t, 201, n.do("POST", "/v1/users", []byte(user), asClient, basic("admin", "root-secret")).status)
	eve := basic("eve", "p")
	require.Equal(n.t, 201, n.do("POST", "/v1/topics", []byte(`{"name":"t"}`), asClient, eve).status)
	return eve
}

func TestDeadLetterHidesItsSource(t *testing.T) {
	n := newNode(t, settings{})
	n.topic(`"name":"open-dead","tracked":true`)
	n.topic(`"name":"secret","max_deliveries":1,"dead_letter_topic":"open-dead"`)
	for range 2 {
		require.NoError(t, n.engine.Produce(engine.Message{Topic: "secret", Payload: []byte("x")}))
		d, err := n.engine.Consume(&private.ConsumeRequest{Topic: "secret", Wait: time.Minute})
		require.NoError(t, err)
		require.NoError(t, n.engine.Apply("secret", d.Handle, private.Action{Op: private.OpNack}))
	}
	secure(t, n)
	eve, admin := basic("eve", "p"), basic("admin", "root-secret")
	user := `{"username":"eve","password":"p","grants":[{"action":"consume","patterns":["open-dead"]}]}`
	require.Equal(t, 201, n.do("POST", "/v1/users", []byte(user), asClient, admin).status)
	get := func(user, path string) reply { return n.do("GET", "/v1/topics/open-dead"+path, nil, asClient, user) }
	var page struct {
		Messages []struct {
			Name              string
			Partition, Offset int
		}
	}
	require.Eventually(t, func() bool {
		return json.Unmarshal([]byte(get(admin, "/messages?source=secret").body), &page) == nil && len(page.Messages) == 2
	}, time.Minute, time.Millisecond)

	m := page.Messages[0]
	replay := fmt.Sprintf("/consume?partition=%d&offset=%d", m.Partition, m.Offset)
	require.Contains(t, get(admin, replay).body, `"dead_letter":{"topic":"secret",`)
	for _, path := range []string{"/messages", "/messages/" + m.Name, replay, "/consume?wait=5s", "/consume?wait=5s&max=2"} {
		body := get(eve, path).body
		require.Contains(t, body, `"dead_letter":{"reason":"max_deliveries",`, path)
		require.NotContains(t, body, "secret", path)
	}
	for _, guess := range []string{"secret", "wrong"} {
		require.Equal(t, 403, get(eve, "/messages?source="+guess).status)
	}
}

// A link copies the parent's messages, so owning both topics is not enough to make one.
func TestOwnerCannotReadThroughAChild(t *testing.T) {
	n := newNode(t, settings{})
	eve := withEve(n)
	post := func(path, body string) int {
		return n.do("POST", "/v1/topics"+path, []byte(body), asClient, eve).status
	}
	require.Equal(t, 403, post("", `{"name":"open","parent":"t"}`))
	require.Equal(t, 201, post("", `{"name":"open"}`))
	require.Equal(t, 403, post("/t/children", `{"child":"open"}`))
	// These are authorized, but this server has no fan-out.
	require.Equal(t, 501, post("", `{"name":"closed","parent":"t"}`))
	require.Equal(t, 501, post("", `{"name":"open2","parent":"open"}`))
}

// The text of a conflict says what to do about it: read the topic again, or choose another name.
func TestConflictTexts(t *testing.T) {
	require.Contains(t, textOf(metastore.ErrSchemaConflict), "topic changed since it was read")
	n := newNode(t, settings{})
	n.topic(`"name":"t"`)
	r := n.post("/v1/topics", `{"name":"T"}`)
	require.Equal(t, 409, r.status)
	require.Contains(t, r.body, "differs only in letter case")
}

// A removed node's replica has no schemas, so it would answer a valid change with 409.
func TestRemovedNodeRefusesChanges(t *testing.T) {
	simcluster.Run(t, simcluster.Config{Nodes: 4}, func(c *simcluster.Cluster) {
		send := func(m *simcluster.Member, method, path, body string) *httptest.ResponseRecorder {
			w, r := httptest.NewRecorder(), httptest.NewRequest(method, "http://localhost/v1"+path, strings.NewReader(body))
			r.Header.Set(clientHeader, "test")
			m.Do(func(n *clusternode.Node) {
				newServer(n, settings{Cluster: n}).ServeHTTP(w, r)
			})
			return w
		}
		member := c.Leader()
		removed := c.Others(member)[0]
		require.Equal(t, 201, send(member, "POST", "/topics", `{"name":"t","schema":{"type":"object"}}`).Code)
		require.Less(t, send(member, "POST", "/cluster/members/"+removed.ID+"/decommission", "").Code, 300)
		c.Await("the removal", 2*time.Minute, func() bool { return len(c.Quorum.Servers()) == 3 })
		require.Equal(t, 201, send(member, "POST", "/topics", `{"name":"later"}`).Code)

		const change = `{"schema":true,"schema_base_version":1}`
		w := send(removed, "PATCH", "/topics/t", change)
		require.Equal(t, 503, w.Code, w.Body.String())
		require.Contains(t, w.Body.String(), "use another")
		require.Equal(t, 200, send(member, "PATCH", "/topics/t", change).Code)
	})
}
