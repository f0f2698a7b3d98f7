package server

import (
	"encoding/json"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// SQS-30
func TestAccessKeyRoutes(t *testing.T) {
	log := &syncBuffer{}
	n := newNode(t, settings{
		Grants: userGrants{"boss": grant("admin"), "ann": grant("consume", "*"), "eve": grant("consume", "*")},
		Keys:   auth.NewKeys(auth.KeyOptions{Secret: strings.Repeat("1", 32)}),
		Logger: slog.New(slog.NewJSONHandler(log, nil)),
	})
	boss, _ := n.engine.Metastore().User("boss")
	first := metastore.User{Name: "first", PasswordHash: boss.PasswordHash, Root: true}
	require.NoError(t, n.engine.Metastore().CreateUser(first))
	do := func(status int, user, method, path string) reply {
		t.Helper()
		r := n.do(method, "/v1/users/"+path, nil, basic(user, "pw"), asClient)
		require.Equal(t, status, r.status, r.body)
		return r
	}

	created := do(201, "ann", "POST", "ann/keys")
	require.Equal(t, "no-store", created.header.Get("Cache-Control"))
	var key accessKeyBody
	require.NoError(t, json.Unmarshal([]byte(created.body), &key))
	do(201, "boss", "POST", "ann/keys")
	do(409, "boss", "POST", "ann/keys")
	do(404, "boss", "POST", "nobody/keys")
	do(201, "first", "POST", "first/keys")

	for _, c := range [][2]string{{"eve", "ann"}, {"eve", "nobody"}, {"boss", "first"}} {
		do(403, c[0], "POST", c[1]+"/keys")
		do(403, c[0], "GET", c[1]+"/keys")
		do(403, c[0], "DELETE", c[1]+"/keys/"+key.ID)
	}
	do(404, "eve", "DELETE", "eve/keys/"+key.ID)

	shown := do(200, "ann", "GET", "ann/keys").body + do(200, "boss", "GET", "ann").body + log.String()
	require.Contains(t, shown, key.ID)
	require.NotContains(t, shown, key.Secret)
	do(204, "ann", "DELETE", "ann/keys/"+key.ID)
	require.NotContains(t, do(200, "ann", "GET", "ann/keys").body, key.ID)
}
