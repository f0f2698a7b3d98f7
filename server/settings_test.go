package server

import (
	"log/slog"
	"net/http"
	"net/http/httptest"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/crypto/bcrypt"

	"narad/cluster/fanout"
	"narad/cluster/remote"
	"narad/env"
	"narad/internal/certs"
	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/broker/schema"
	"narad/server/internal/httpfront"
)

// settings holds the options of a server and of its broker that tests use.
type settings struct {
	// Grants, if not nil, turns security on for a node; see addUsers.
	Grants userGrants

	Users                                                          *auth.Authenticator
	Keys                                                           *auth.Keys
	Checker                                                        *schema.Checker
	Children                                                       *fanout.Fanout
	Remotes                                                        *remote.Remotes
	MaxConsumesPerIdentity, MaxProducesPerIdentity, MaxConnections int
	MaxBatchBodyBytes, MemoryBytes                                 int64
	OpenFiles                                                      func() int
	Env                                                            *env.Env
	Observer                                                       broker.Observer
	Logger                                                         *slog.Logger

	MaxConsumeWait, Grace                                 time.Duration
	HeaderTimeout, ReadTimeout, WriteTimeout, IdleTimeout time.Duration
	AllowedHosts, MetricsUsers                            []string
	NoDirect                                              bool
	TLS                                                   *certs.Reloader // see withTLS
	Cluster                                               Cluster
	Metrics                                               http.Handler
	StatusPage                                            StatusPage
}

func newServer(q broker.Queue, o settings) *Server {
	b := broker.New(q, broker.Options{
		Users: o.Users, Keys: o.Keys, Checker: o.Checker, Children: o.Children, Remotes: o.Remotes,
		MaxConsumesPerIdentity: o.MaxConsumesPerIdentity, MaxProducesPerIdentity: o.MaxProducesPerIdentity,
		MaxConnections: o.MaxConnections, MaxBatchBodyBytes: o.MaxBatchBodyBytes, MemoryBytes: o.MemoryBytes,
		OpenFiles: o.OpenFiles, Observer: o.Observer, Logger: o.Logger, Env: o.Env,
	})
	return New(b, Options{
		Listener: httpfront.Options{
			TLS: o.TLS, Grace: o.Grace, HeaderTimeout: o.HeaderTimeout,
			ReadTimeout: o.ReadTimeout, WriteTimeout: o.WriteTimeout, IdleTimeout: o.IdleTimeout,
		},
		MaxConsumeWait: o.MaxConsumeWait,
		AllowedHosts:   o.AllowedHosts, MetricsUsers: o.MetricsUsers, NoDirect: o.NoDirect,
		Cluster: o.Cluster, Metrics: o.Metrics, StatusPage: o.StatusPage,
	})
}

// swappable is a queue that a test can wrap after the broker has been created.
type swappable struct{ broker.Queue }

// userGrants maps the names of users to their grants.
type userGrants = map[string][]metastore.Grant

// addUsers creates the given users and the root user "root", and returns their authenticator. Every
// password is "pw".
func addUsers(t testing.TB, store metastore.Store, grants userGrants) *auth.Authenticator {
	a := newAuthenticator(t, store)
	grants["root"] = nil
	for name, g := range grants {
		hash, err := a.Hash(t.Context(), name, "pw")
		require.NoError(t, err)
		require.NoError(t, store.CreateUser(metastore.User{
			Name: name, PasswordHash: hash, Root: name == "root", Grants: g, CreatedAtMs: 1, UpdatedAtMs: 1,
		}))
	}
	return a
}

func newAuthenticator(t testing.TB, store metastore.Store) *auth.Authenticator {
	a, err := auth.New(store, auth.Options{Cost: bcrypt.MinCost})
	require.NoError(t, err)
	return a
}

// as returns the header that logs in a user from addUsers.
func as(user string) string { return basic(user, "pw") }

// newExchange begins an exchange on n that no handler serves.
func (n *node) newExchange(r *http.Request) *exchange {
	x := new(exchange)
	x.begin(n.server, httptest.NewRecorder(), r)
	return x
}

func statusOf(err error) int  { return statuses[broker.Classify(err).Code] }
func textOf(err error) string { return broker.Classify(err).Text }
