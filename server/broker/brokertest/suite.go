package brokertest

import (
	"context"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/internal/admit"
)

// Run runs the suite against a front. Each test has a broker of its own.
func Run(t *testing.T, newFront NewFront) {
	run := func(name string, o broker.Options, test func(*rig)) {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(newRig(t, o, newFront)) })
		})
	}
	var defaults broker.Options

	run("each operation needs its grant", defaults, testGrants)
	run("an owner manages but does not consume", defaults, testOwnership)
	run("a dead-letter link needs both grants", defaults, testDeadLetterGrants)
	run("a change needs ownership and the link's grants", defaults, testAlter)
	run("names are hidden", defaults, testHiddenNames)

	for _, v := range revocations {
		run(v.name+"/during a long poll", defaults, v.testLongPoll)
		run(v.name+"/during an upload", defaults, v.testUpload)
		run(v.name+"/during a batch ack", defaults, v.testBatchAck)
		if v.code == broker.CodeUnauthenticated { // an owner needs no grant to delete
			run(v.name+"/during a change", defaults, v.testChange)
		}
	}

	run("consumes in flight", broker.Options{MaxConsumesPerIdentity: 1}, testConsumeLimit)
	run("produces in flight", broker.Options{MaxProducesPerIdentity: 1}, testProduceLimit)
	run("memory", broker.Options{MemoryBytes: 1 << 20}, testMemoryLimit)
	run("partitions", broker.Options{OpenFiles: func() int { return 400 }}, testPartitionQuota)
	run("stale acks are paced", defaults, testStaleAcks)
	run("an unsent message is released", defaults, testUnsent)
	run("shutdown", defaults, testShutdown)
}

// StaleHandle is a well-formed native handle for a lease that does not exist. A front with handles
// of its own substitutes one.
const StaleHandle = "0:0:1"

func testGrants(r *rig) {
	users := []string{
		metastore.ActionProduce, metastore.ActionConsume, metastore.ActionRead, metastore.ActionCreate,
		metastore.ActionPurge,
	}
	for _, action := range users { // each user is named after its only grant
		r.addUser(action, grant(action, "orders*"))
	}
	r.addUser("stranger", grant("produce", "order"), grant("consume", "other*"), grant("create", "order"))

	for _, c := range []struct {
		allowed []string
		do      func(user string) error
	}{
		{[]string{"produce"}, func(user string) error { return r.produce(user, "orders") }},
		{[]string{"consume"}, func(user string) error {
			_, err := r.Receive(r.t.Context(), user, "orders", 0)
			return err
		}},
		{[]string{"consume"}, func(user string) error {
			require.NoError(r.t, r.produce("root", "orders"))
			return r.Ack(user, "orders", r.receive("root", "orders"))
		}},
		{users, func(user string) error {
			_, err := r.Describe(user, "orders")
			return err
		}},
		{[]string{"create"}, func(user string) error { return r.Create(user, "orders-2", 3, "") }},
		{[]string{"purge"}, func(user string) error { return r.Purge(user, "orders") }},
		{nil, func(user string) error { return r.Delete(user, "orders") }},
	} {
		for _, user := range append(users, "stranger") {
			if err := c.do(user); slices.Contains(c.allowed, user) {
				require.NoError(r.t, err, user)
			} else {
				r.refused(err, broker.CodePermissionDenied)
			}
		}
	}
	r.refused(r.produce("nobody", "orders"), broker.CodeUnauthenticated)
}

func testOwnership(r *rig) {
	r.addUser("ann", grant("create", "mine"))
	require.NoError(r.t, r.Create("ann", "mine", 3, ""))
	r.refused(r.produce("ann", "mine"), broker.CodePermissionDenied)
	r.refused(r.Ack("ann", "mine", StaleHandle), broker.CodePermissionDenied)
	require.NoError(r.t, r.Purge("ann", "mine"))
	require.NoError(r.t, r.Delete("ann", "mine"))
}

func testDeadLetterGrants(r *rig) {
	create, consume, produce := grant("create", "*"), grant("consume", "jobs"), grant("produce", "dead")
	r.addUser("reader", create, consume)
	r.addUser("writer", create, produce)
	r.addUser("both", create, consume, produce)
	r.refused(r.Create("both", "jobs", 3, "dead"), broker.CodeTargetNotFound)
	require.NoError(r.t, r.Create("both", "dead", 3, ""))
	for _, user := range []string{"reader", "writer"} {
		e := r.refused(r.Create(user, "jobs", 3, "dead"), broker.CodePermissionDenied)
		require.Contains(r.t, e.Text, "lacks the")
	}
	require.NoError(r.t, r.Create("both", "jobs", 3, "dead"))
}

func testAlter(r *rig) {
	create, consume, produce := grant("create", "*"), grant("consume", "*"), grant("produce", "*")
	r.addUser("owner", create, consume)
	r.addUser("other", create, consume, produce)
	require.NoError(r.t, r.Create("owner", "jobs", 3, ""))
	require.NoError(r.t, r.Create("owner", "dead", 3, ""))

	e := r.refused(r.Alter("other", "jobs", "dead"), broker.CodePermissionDenied)
	require.Contains(r.t, e.Text, "is not the topic's owner")
	e = r.refused(r.Alter("owner", "jobs", "dead"), broker.CodePermissionDenied)
	require.Contains(r.t, e.Text, "lacks the produce grant")

	require.NoError(r.t, r.node.Metastore().SetGrants("owner", []metastore.Grant{consume, produce}, 2))
	require.NoError(r.t, r.Alter("owner", "jobs", "dead"))
}

func testHiddenNames(r *rig) {
	r.addUser("eve", grant("produce", "jobs"), grant("create", "S*"))
	require.NoError(r.t, r.Create("root", "secret", 3, ""))
	require.NoError(r.t, r.Create("root", "jobs", 3, "secret"))

	for user, want := range map[string]string{"root": "secret", "eve": ""} {
		target, err := r.Describe(user, "jobs")
		require.NoError(r.t, err)
		require.Equal(r.t, want, target)
	}
	topics, err := r.List("eve")
	require.NoError(r.t, err)
	require.Equal(r.t, []string{"jobs"}, topics)

	for _, topic := range []string{"secret", "absent"} { // they look alike
		_, err := r.Describe("eve", topic)
		r.refused(err, broker.CodePermissionDenied)
	}
	clash := r.refused(r.Create("eve", "Secret", 3, ""), broker.CodeNameClash)
	require.NotContains(r.t, clash.Text, "secret")
}

// revocation is a way for the user "ann" to lose her rights, and the code that she then gets.
type revocation struct {
	name   string
	code   broker.Code
	revoke func(r *rig)
}

var revocations = []revocation{
	{"grants removed", broker.CodePermissionDenied, func(r *rig) {
		require.NoError(r.t, r.node.Metastore().SetGrants("ann", nil, 2))
	}},
	{"user deleted", broker.CodeUnauthenticated, func(r *rig) {
		require.NoError(r.t, r.node.Metastore().DeleteUser("ann"))
	}},
	{"credential replaced", broker.CodeUnauthenticated, func(r *rig) { r.ReplaceCredential("ann") }},
}

func (v revocation) testLongPoll(r *rig) {
	r.addUser("ann", grant("consume", "orders"))
	revoked, bystander := r.park(r.t.Context(), "ann"), r.park(r.t.Context(), "root")
	v.revoke(r)
	r.refused(r.ended(revoked).err, v.code)

	require.NoError(r.t, r.produce("root", "orders"))
	require.NotEmpty(r.t, (<-bystander).handle)
}

func (v revocation) testUpload(r *rig) {
	r.addUser("ann", grant("produce", "orders"))
	r.refused(r.Produce("ann", "orders", lateBody(func() { v.revoke(r) })), v.code)
	require.Empty(r.t, r.receive("root", "orders"))
}

func (v revocation) testBatchAck(r *rig) {
	r.addUser("ann", grant("consume", "orders"))
	require.NoError(r.t, r.produce("root", "orders"))
	handle := r.receive("ann", "orders")
	r.refused(r.AckBatch("ann", "orders", handle, func() { v.revoke(r) }), v.code)
	require.NoError(r.t, r.Ack("root", "orders", handle), "the lease is still live")
}

func (v revocation) testChange(r *rig) {
	r.addUser("ann", grant("create", "mine"))
	require.NoError(r.t, r.Create("ann", "mine", 3, ""))
	r.beforeDelete = func() { v.revoke(r) }
	r.refused(r.Delete("ann", "mine"), v.code)
	require.True(r.t, r.exists("mine"))
}

// A waiting receive counts against its user, and against nobody else. (CON-07)
func testConsumeLimit(r *rig) {
	r.addUser("ann", grant("consume", "orders"))
	ctx, disconnect := context.WithCancel(r.t.Context())
	poll := r.park(ctx, "ann")
	_, err := r.Receive(r.t.Context(), "ann", "orders", 0)
	r.refused(err, broker.CodeTooManyRequests)
	require.Empty(r.t, r.receive("root", "orders"))

	disconnect()
	r.ended(poll)
	require.Empty(r.t, r.receive("ann", "orders"))
}

func testProduceLimit(r *rig) {
	r.addUser("ann", grant("produce", "orders"))
	meanwhile := func() {
		r.refused(r.produce("ann", "orders"), broker.CodeTooManyRequests)
		require.NoError(r.t, r.produce("root", "orders"))
	}
	if _, bodyFirst := r.Front.(BodyFirst); !bodyFirst {
		require.NoError(r.t, r.Produce("ann", "orders", lateBody(meanwhile)))
	}
	r.beforeStore = meanwhile
	require.NoError(r.t, r.produce("ann", "orders"))
	require.Nil(r.t, r.beforeStore, "the hook did not run")
	require.NoError(r.t, r.produce("ann", "orders"))
	require.Zero(r.t, r.broker.Producing())
}

// A receive that gets no memory is refused, and leaves its message to the next one.
func testMemoryLimit(r *rig) {
	require.NoError(r.t, r.Produce("root", "orders", strings.NewReader(strings.Repeat("x", 100_000))))
	pool := r.broker.Limits().Memory
	taken := admit.Claim{Pool: pool, Tenant: admit.Tenant{Name: "root"}}
	require.True(r.t, taken.Try(pool.Capacity))
	_, err := r.Receive(r.t.Context(), "root", "orders", time.Second)
	r.refused(err, broker.CodeOverloaded)

	taken.Release()
	require.NotEmpty(r.t, r.receive("root", "orders"))
	require.Zero(r.t, pool.Held())
}

func testPartitionQuota(r *rig) {
	r.addUser("eve", grant("create", "*"))
	r.addUser("ann", grant("create", "*"))
	require.NoError(r.t, r.Create("eve", "all", 97, "")) // the rest of 100
	r.refused(r.Create("eve", "more", 3, ""), broker.CodeQuotaExceeded)
	require.NoError(r.t, r.Create("ann", "small", 3, ""), "the headroom is for small tenants")
	require.NoError(r.t, r.Create("root", "large", 100, ""), "admins are exempt")
}

func testStaleAcks(r *rig) {
	r.broker.Limits().Failures.Burst = 10 * time.Millisecond
	began := time.Now()
	for range 100 {
		r.refused(r.Ack("root", "orders", StaleHandle), broker.CodeLeaseGone)
	}
	require.Equal(r.t, 90*time.Millisecond, time.Since(began))
}

// The lease would last much longer than the second receive waits. (INF-37)
func testUnsent(r *rig) {
	require.NoError(r.t, r.produce("root", "orders"))
	time.Sleep(time.Second) // until it has been dispatched
	gone, disconnect := context.WithCancel(r.t.Context())
	disconnect()
	handle, _ := r.Receive(gone, "root", "orders", 0)
	require.Empty(r.t, handle)
	require.NotEmpty(r.t, r.receive("root", "orders"))
}

func testShutdown(r *rig) {
	require.NoError(r.t, r.produce("root", "orders"))
	handle := r.receive("root", "orders")
	poll := r.park(r.t.Context(), "root")
	r.broker.Stop()

	require.Equal(r.t, received{}, r.ended(poll))
	_, err := r.Receive(r.t.Context(), "root", "orders", 0)
	r.refused(err, broker.CodeShuttingDown)
	require.NoError(r.t, r.Ack("root", "orders", handle))
}
