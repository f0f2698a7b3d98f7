package console

import (
	"net/http"

	"narad/internal/metastore"
	"narad/server"
)

var _ server.StatusPage = (*Console)(nil).ServeStatus

// ServeStatus serves the page at /status, its files, and its data at /status/data. may reports the
// rights of the user, whom the caller has authenticated.
func (c *Console) ServeStatus(w http.ResponseWriter, r *http.Request, may server.Rights) {
	c.serve(w, r, rights(may))
}

// rights reports what the user of one request may do.
type rights server.Rights

func (may rights) administer() bool { return may(server.ActionAdmin, "", "") }

func (may rights) read(t *metastore.Topic) bool { return may(server.ActionRead, t.Name, t.Owner) }

func (may rights) consume(t *metastore.Topic) bool { return may(server.ActionConsume, t.Name, t.Owner) }

func (may rights) produce(t *metastore.Topic) bool { return may(server.ActionProduce, t.Name, t.Owner) }

func (may rights) purge(t *metastore.Topic) bool { return may(server.ActionPurge, t.Name, t.Owner) }
