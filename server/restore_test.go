package server

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// restoreRig is a secured node with the topic "dead", the admin "boss", and the user "ann", who has
// every other grant.
func restoreRig(t *testing.T) (do func(user string, status int, request, body string) string) {
	n := newNode(t, settings{})
	secure(t, n)
	passwords := map[string]string{auth.RootName: "root-secret", "boss": "b", "ann": "a"}
	do = func(user string, status int, request, body string) string {
		t.Helper()
		method, path, _ := strings.Cut(request, " ")
		r := n.do(method, "/v1"+path, []byte(body), basic(user, passwords[user]), asClient)
		require.Equal(t, status, r.status, "%s %s: %s", request, body, r.body)
		return r.body
	}
	do(auth.RootName, 201, "POST /users", `{"username":"boss","password":"b","grants":[{"action":"admin"}]}`)
	do(auth.RootName, 201, "POST /users", `{"username":"ann","password":"a","grants":[
		{"action":"produce","patterns":["*"]},{"action":"consume","patterns":["*"]},
		{"action":"create","patterns":["*"]},{"action":"purge","patterns":["*"]}]}`)
	do("ann", 201, "POST /topics", `{"name":"dead","tracked":true}`)
	return do
}

func TestOnlyAnAdminGivesADeadLetterItsOrigin(t *testing.T) {
	do := restoreRig(t)
	const origin = `"dead_letter":{"topic":"billing","reason":"rejected","failures":2,"error":"no"}`
	const batch = `{"messages":[{"payload":1,"restored":{` + origin + `}}]}`
	const restore = "POST /topics/dead/messages/restore"

	do("ann", 403, restore, batch)
	do("ann", 400, "POST /topics/dead/produce/batch", batch)
	do("ann", 400, "POST /produce", batch)
	do("ann", 403, "POST /topics", `{"name":"gift","on_behalf_of":"boss"}`)
	do("ann", 403, "POST /topics", `{"name":"old","backup_ms":1}`)
	do("boss", 404, "POST /topics", `{"name":"gift","on_behalf_of":"nobody"}`)
	for _, bad := range [][2]string{{"billing", "a/b"}, {"rejected", "bored"}, {"2", "-2"}, {"error", "why"}} {
		do("boss", 400, restore, strings.Replace(batch, bad[0], bad[1], 1))
	}
	do("boss", 400, restore, `{"messages":[{"payload":1,"restored":{"dedup":{"hash":"AAAA"}}}]}`)
	do("boss", 202, restore, batch)
	require.Contains(t, do("boss", 200, "GET /topics/dead/consume?wait=10s", ""), origin)
}

func TestOnlyAnAdminBeginsARestore(t *testing.T) {
	do := restoreRig(t)
	const log = `{"name":"` + metastore.RestoreLog + `"}`
	do("ann", 403, "POST /topics", log)
	do("boss", 201, "POST /topics", log)
	do("ann", 503, "POST /topics/dead/produce", "1")
	do("ann", 503, "POST /topics/dead/produce/batch", `{"messages":[{"payload":1}]}`)
	do("boss", 204, "DELETE /topics/"+metastore.RestoreLog, "")
	do("ann", 202, "POST /topics/dead/produce", "1")
}

func TestOnlyAnAdminHandlesPasswordHashes(t *testing.T) {
	do := restoreRig(t)
	hashes := do("boss", 200, "GET /users/boss/password-hashes", "")
	for _, user := range []string{"ann", "boss", auth.RootName} {
		do("ann", 403, "GET /users/"+user+"/password-hashes", "")
		do("ann", 403, "PUT /users/"+user+"/password-hashes", hashes)
	}
	do("boss", 403, "GET /users/"+auth.RootName+"/password-hashes", "")
	do("boss", 403, "PUT /users/"+auth.RootName+"/password-hashes", hashes)
	do("boss", 403, "PUT /users/boss/password-hashes", hashes)

	const put = "PUT /users/ann/password-hashes"
	do("boss", 400, put, `{"current":"plain text"}`)
	do("boss", 400, put, strings.Replace(hashes, "$04$", "$31$", 1))
	do("ann", 200, "GET /topics", "")
	do("boss", 204, put, hashes)
	do("ann", 401, "GET /topics", "")
}
