package console

import (
	"net/http"

	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
)

// ServeStatus serves the page at /status, its files, and its data at /status/data. may reports the
// rights of the user, whom the caller has authenticated.
func (c *Console) ServeStatus(w http.ResponseWriter, r *http.Request, may broker.Rights) {
	c.serve(w, r, rights(may))
}

// rights reports what the user of one request may do.
type rights broker.Rights

func (may rights) administer() bool { return may(auth.Admin, "", "") }

func (may rights) read(t *metastore.Topic) bool { return may(auth.Read, t.Name, t.Owner) }

func (may rights) consume(t *metastore.Topic) bool { return may(auth.Consume, t.Name, t.Owner) }

func (may rights) browse(t *metastore.Topic) bool { return may(auth.Browse, t.Name, t.Owner) }

func (may rights) produce(t *metastore.Topic) bool { return may(auth.Produce, t.Name, t.Owner) }

func (may rights) purge(t *metastore.Topic) bool { return may(auth.Purge, t.Name, t.Owner) }

func (may rights) manage(t *metastore.Topic) bool { return may(auth.Manage, t.Name, t.Owner) }
