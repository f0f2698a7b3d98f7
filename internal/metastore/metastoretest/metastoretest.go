// Package metastoretest is the conformance suite that every metastore.Store must pass.
package metastoretest

import (
	"fmt"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/internal/base"
	"narad/internal/metastore"
)

// NewStore returns an empty store that lives in memory.
func NewStore() metastore.Store {
	s := &memory{}
	s.Replica = metastore.NewReplica(s.commit)
	return s
}

type memory struct {
	*metastore.Replica
	mu sync.Mutex // serializes changes
}

func (s *memory) commit(plan metastore.Plan) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	change, err := plan(s.State())
	if err != nil || change.IsNone() {
		return err
	}
	next, err := s.State().Apply(change)
	if err == nil {
		s.Publish(next)
	}
	return err
}

func (s *memory) Close() error { return nil }

// Topic returns a valid topic whose ID is derived from number.
func Topic(name string, number int) metastore.Topic {
	return metastore.Topic{
		Name: name, ID: base.Incarnation(fmt.Sprintf("%016x", number)),
		Partitions: 3, RetentionMs: 3_600_000, VisibilityMs: 30_000,
		MaxInFlight: 1024, MaxAckedAhead: 1024, CreatedAt: 1_700_000_000,
	}
}

// User returns a valid user.
func User(name string) metastore.User {
	return metastore.User{
		Name: name, PasswordHash: []byte("hash of " + name), CreatedAtMs: 1, UpdatedAtMs: 1,
		Grants: []metastore.Grant{
			{Action: metastore.ActionProduce, Patterns: []string{name + "-*", "x"}},
			{Action: metastore.ActionAdmin},
		},
	}
}

func names(topics []metastore.Topic) (out []string) {
	for _, t := range topics {
		out = append(out, t.Name)
	}
	return out
}

// Open sets up an empty store for a test. The function it returns opens that store, and each
// further call reopens it as after a restart.
type Open func(t *testing.T) (open func() metastore.Store)

// Run runs the suite.
func Run(t *testing.T, start Open) {
	for _, c := range []struct {
		name string
		test func(t *testing.T, reopen func() metastore.Store)
	}{
		{"create, get, list", storeCreates},
		{"update", storeUpdates},
		{"delete and recreate", storeDeletes},
		{"replace", storeReplaces},
		{"names differing in case", storeCase},
		{"invalid", storeRefuses},
		{"versions", storeVersions},
		{"views are independent", storeViews},
		{"closed", storeClosed},
		{"paging", storePages},
		{"schemas", storeSchemas},
		{"schema budgets", storeSchemaBudgets},
		{"users", storeUsers},
		{"invalid users", storeRefusesUsers},
		{"field-scoped user changes", storeFields},
		{"owners", storeOwners},
		{"retry limits", storeRetryLimits},
		{"dead-letter topics", storeDeadLetters},
		{"deduplication in children", storeChildDedup},
		{"racing dead-letter links", storeDeadLetterRaces},
		{"results are not aliased", storeHeld},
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
