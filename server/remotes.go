package server

import (
	"crypto/sha512"
	"fmt"
	"net/http"
	"reflect"

	"narad/cluster/remote"
	"narad/internal/metastore"
	"narad/server/broker"
)

// maxRemoteBody limits the body of a request about a remote, in bytes.
const maxRemoteBody = 128 << 10

// remoteRoutes returns the routes that manage remotes. Each is behind [exchange.mayUseRemotes].
func (s *Server) remoteRoutes() []route {
	routes := []route{
		{"POST /v1/cluster/reencrypt-remotes", s.reencryptRemotes},
		{"POST /v1/remotes", s.createRemote},
		{"GET /v1/remotes", s.listRemotes},
		{"GET /v1/remotes/{name}", s.getRemote},
		{"PATCH /v1/remotes/{name}", s.patchRemote},
		{"DELETE /v1/remotes/{name}", s.deleteRemote},
		{"POST /v1/remotes/{name}/test", s.withLongDeadline(s.testRemote)},
	}
	for i, r := range routes {
		routes[i].handle = func(x *exchange) error {
			if err := x.mayUseRemotes(); err != nil {
				return err
			}
			return broker.RemoteError(r.handle(x))
		}
	}
	return routes
}

// mayUseRemotes requires an admin, and therefore that security is enabled.
func (x *exchange) mayUseRemotes() error {
	x.noStore()
	if err := x.call.RequireAdmin(); err != nil {
		return err
	}
	enabled := x.s.remotes != nil && x.s.remotes.Enabled()
	if !enabled || !x.s.broker.Secured() {
		return rejection(broker.CodePreconditionFailed, remote.ErrInsecure.Why)
	}
	return nil
}

// remoteBody is the wire form of a remote. It never includes the password, even encrypted.
type remoteBody struct {
	Name              string                 `json:"name"`
	ID                string                 `json:"id"`
	URL               string                 `json:"url"`
	Username          string                 `json:"username"`
	Password          passwordBody           `json:"password"`
	CredentialVersion uint64                 `json:"credential_version"`
	CASum             string                 `json:"ca_pem_sha512,omitempty"`
	Limits            metastore.RemoteLimits `json:"limits"`
	Revision          uint64                 `json:"revision"`
	CreatedAt         int64                  `json:"created_at"`
	CreatedBy         string                 `json:"created_by"`
	Links             []string               `json:"links"` // parent/child
	Nodes             []remote.Credential    `json:"nodes,omitempty"`
}

// passwordBody describes a remote's password without revealing it.
type passwordBody struct {
	Fingerprint string `json:"fingerprint"`
	SetAt       int64  `json:"set_at"`
	SetBy       string `json:"set_by"`
	KeyVersion  string `json:"key_version"`
}

func (s *Server) remoteBodyOf(r *metastore.Remote, nodes []remote.Report) remoteBody {
	p := r.Password
	b := remoteBody{
		Name:              r.Name,
		ID:                r.ID,
		URL:               r.URL,
		Username:          r.Username,
		CredentialVersion: r.CredentialVersion,
		Limits:            r.Limits,
		Revision:          r.Revision,
		CreatedAt:         r.CreatedAt,
		CreatedBy:         r.CreatedBy,
		Links:             []string{},
		Password: passwordBody{
			Fingerprint: p.Fingerprint, SetAt: p.SetAt, SetBy: p.SetBy, KeyVersion: p.KeyVersion,
		},
	}
	if r.CAPEM != "" {
		b.CASum = fmt.Sprintf("%x", sha512.Sum512([]byte(r.CAPEM)))
	}
	for _, t := range s.state().RemoteChildren() {
		if t.Remote.Name == r.Name {
			// visible: only admins see remotes.
			b.Links = append(b.Links, t.Parent+"/"+t.Child)
		}
	}
	for _, n := range nodes {
		b.Nodes = append(b.Nodes, n.CredentialOf(r))
	}
	return b
}

// remoteRequest decodes the body of a remotes route. An empty body leaves into unchanged.
func (x *exchange) remoteRequest(into any) error {
	body, err := x.body(maxRemoteBody)
	if err != nil || len(body) == 0 {
		return err
	}
	return decodeStrict(body, into)
}

// respondChangedRemote reports a successful change, even if the remote has been deleted since.
func (s *Server) respondChangedRemote(x *exchange, status int, name string) error {
	r, err := s.remotes.Get(name)
	if err != nil {
		r = &metastore.Remote{Name: name}
	}
	return x.value(status, s.remoteBodyOf(r, nil))
}

func (s *Server) createRemote(x *exchange) error {
	var req struct {
		Name string `json:"name"`
		remote.Edit
	}
	if err := x.remoteRequest(&req); err != nil {
		return err
	}
	if err := s.remotes.Create(req.Name, req.Edit, x.call.User(), x.call.Guard); err != nil {
		return err
	}
	s.logger.Info("remote added", "remote", req.Name, "url", *req.URL, "user", x.call.User())
	return s.respondChangedRemote(x, http.StatusCreated, req.Name)
}

func (s *Server) patchRemote(x *exchange) error {
	var edit remote.Edit
	if err := x.remoteRequest(&edit); err != nil {
		return err
	}
	if reflect.ValueOf(edit).IsZero() {
		return badf("the request has no fields to update")
	}
	name := x.r.PathValue("name")
	if err := s.remotes.Update(name, edit, x.call.User(), x.call.Guard); err != nil {
		return err
	}
	s.logger.Info("remote updated", "remote", name, "user", x.call.User())
	return s.respondChangedRemote(x, http.StatusOK, name)
}

func (s *Server) deleteRemote(x *exchange) error {
	force, err := x.flagParam("force")
	if err != nil {
		return err
	}
	name := x.r.PathValue("name")
	if err := s.remotes.Delete(name, force, x.call.Guard); err != nil {
		return err
	}
	s.logger.Info("remote removed", "remote", name, "user", x.call.User())
	return x.noContent()
}

// remoteNodes collects a report from every node, unless the request has nodes=false.
func (s *Server) remoteNodes(x *exchange) ([]remote.Report, error) {
	q, err := x.query()
	if err != nil {
		return nil, err
	}
	if q.has("nodes") {
		wanted, err := q.flag("nodes")
		if err != nil || !wanted {
			return nil, err
		}
	}
	if err := x.call.ReserveRead(clusterReadBytes); err != nil {
		return nil, err
	}
	return s.remotes.Nodes(), nil
}

func (s *Server) getRemote(x *exchange) error {
	nodes, err := s.remoteNodes(x)
	if err != nil {
		return err
	}
	r, err := s.remotes.Get(x.r.PathValue("name"))
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, s.remoteBodyOf(r, nodes))
}

// remoteList is the response to GET /v1/remotes.
type remoteList struct {
	Allowlist string       `json:"allowlist"`
	Key       remote.Key   `json:"key"`
	Remotes   []remoteBody `json:"remotes"`
	Lingering []string     `json:"lingering"` // node/remote pairs: deleted but still in use
	Silent    []string     `json:"not_answering"`
}

func (s *Server) listRemotes(x *exchange) error {
	nodes, err := s.remoteNodes(x)
	if err != nil {
		return err
	}
	list := remoteList{ // empty lists encode as [], not null
		Allowlist: "none",
		Key:       s.remotes.Key(),
		Remotes:   []remoteBody{},
		Lingering: []string{},
		Silent:    []string{},
	}
	if s.remotes.Restricted() {
		list.Allowlist = "set"
	}
	state := s.state()
	for _, r := range state.Remotes() {
		list.Remotes = append(list.Remotes, s.remoteBodyOf(r, nodes))
	}
	for _, n := range nodes {
		if n.Silent {
			list.Silent = append(list.Silent, n.Node)
		}
		for _, u := range n.Uses {
			if state.Remote(u.Remote) == nil {
				list.Lingering = append(list.Lingering, n.Node+"/"+u.Remote)
			}
		}
	}
	return x.value(http.StatusOK, list)
}

// testRemote runs the checks against a remote. A failed check is a result, so the status is 200.
func (s *Server) testRemote(x *exchange) error {
	var req struct {
		Topic  string `json:"topic"`
		Source string `json:"source"`
	}
	if err := x.remoteRequest(&req); err != nil {
		return err
	}
	name := x.r.PathValue("name")
	checks, err := s.remotes.Test(remote.Probe{Remote: name, Topic: req.Topic, Source: req.Source})
	if err != nil {
		return err
	}
	body := map[string]any{"remote": name, "result": "pass", "checks": checks}
	if f := checks.Failure(); f != nil {
		body["result"] = "fail"
		body["class"] = f.Class
	}
	return x.value(http.StatusOK, body)
}

func (s *Server) reencryptRemotes(x *exchange) error {
	done, err := x.call.Reencrypt()
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, done)
}
