// Package metastoretest has the tests of the contract of metastore.Store. Every implementation must
// pass them.
package metastoretest

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
)

// Topic returns a valid topic. Its ID is made of number.
func Topic(name string, number int) metastore.Topic {
	return metastore.Topic{
		Name: name, ID: base.Incarnation(fmt.Sprintf("%016x", number)), Partitions: 3, RetentionMs: 3_600_000, VisibilityMs: 30_000,
		MaxInFlight: 1024, MaxAckedAhead: 1024, CreatedAt: 1_700_000_000,
	}
}

// User returns a valid user.
func User(name string) metastore.User {
	return metastore.User{
		Name: name, PasswordHash: []byte("hash of " + name), CreatedAtMs: 1, UpdatedAtMs: 1,
		Grants: []metastore.Grant{{Action: metastore.ActionProduce, Patterns: []string{name + "-*", "x"}}, {Action: metastore.ActionAdmin}},
	}
}

func names(topics []metastore.Topic) (out []string) {
	for _, t := range topics {
		out = append(out, t.Name)
	}
	return out
}

// Open starts a test with an empty store. The returned function opens the store, and opens it again
// as after a restart.
type Open func(t *testing.T) (open func() metastore.Store)

// Run runs all tests of the contract.
func Run(t *testing.T, start Open) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, reopen func() metastore.Store)
	}{
		{"create, get, list", storeCreates},
		{"update", storeUpdates},
		{"delete and recreate", storeDeletes},
		{"replace", storeReplaces},
		{"names apart by case", storeCase},
		{"invalid", storeRefuses},
		{"versions", storeVersions},
		{"views are independent", storeViews},
		{"closed", storeClosed},
		{"paging", storePages},
		{"schemas", storeSchemas},
		{"schema budgets", storeSchemaBudgets},
		{"users", storeUsers},
		{"users that cannot be", storeRefusesUsers},
		{"field-scoped changes of users", storeFields},
		{"owners", storeOwners},
		{"what readers hold", storeHeld},
		{"racing changes", storeRaces},
		{"racing schemas", storeSchemaRaces},
		{"racing creations", storeCreateRaces},
	} {
		t.Run(c.name, func(t *testing.T) {
			open := start(t)
			var last metastore.Store
			c.test(t, func() metastore.Store {
				if last != nil {
					require.NoError(t, last.Close())
				}
				last = open()
				return last
			})
			require.NoError(t, last.Close())
		})
	}
}
