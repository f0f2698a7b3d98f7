package operator

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"narad/cluster/internal/relay"
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine"
	"narad/engine/dispatch"
	"narad/engine/private"
)

// This file takes a list query, or an action on named messages, to the owner of one partition.

// Timeouts of the two calls. They leave the owner time to open the partition, and to save an
// action.
const (
	listBudget = 3 * time.Second
	actBudget  = 8 * time.Second
)

// addressOf returns the address of a topic's partition, or ErrNotOpen if there is no such
// partition.
func (o *Service) addressOf(topic string, partition int32) (dispatch.Address, error) {
	t, err := o.member.Topic(topic)
	if err == nil && partition >= t.Partitions {
		if err = o.member.CatchUp(); err == nil {
			t, err = o.member.Topic(topic)
		}
	}
	if err == nil && partition >= t.Partitions {
		err = private.ErrNotOpen
	}
	return dispatch.Address{Topic: topic, Incarnation: t.ID, Partition: partition}, err
}

// failedOwners has the nodes that did not respond, so that one request waits only once for each.
type failedOwners map[string]error

// askOwner makes a call at a partition's owner. If that is this node, it runs local instead.
func (o *Service) askOwner(
	at dispatch.Address, failed failedOwners, call rpc.Call, reply wire.Message, local func() error,
) (err error) {
	if o.isAlone() {
		return local()
	}
	switch call.Peer, err = o.member.Owner(at.Topic, at.Partition); {
	case err != nil:
		return err
	case call.Peer == o.self:
		return local()
	case failed[call.Peer] != nil:
		return failed[call.Peer]
	}
	err = o.calls.Call(call, reply)
	switch wire.StatusOf(err) {
	case wire.NotRun:
		return fmt.Errorf("%w: %v", engine.ErrUnavailable, err)
	case 0:
		failed[call.Peer] = relay.FromOwner(err)
	}
	return relay.FromOwner(err)
}

// asOwner converts an error of the local engine to ErrUnavailable if it may only mean that this
// node's metadata, or the caller's, is out of date. The client then retries.
func (o *Service) asOwner(at dispatch.Address, err error) error {
	switch {
	case o.member.MayLag(err), errors.Is(err, engine.ErrTopicChanged):
		return relay.ErrLagging
	case errors.Is(err, private.ErrNotOpen) && o.member.MayHaveSuccessor(at.Topic, at.Partition):
		return relay.ErrLagging // see applyReceipt
	case errors.Is(err, private.ErrElsewhere), errors.Is(err, engine.ErrNotPlaced):
		return fmt.Errorf("%w: %v", engine.ErrUnavailable, err)
	}
	return err
}

// ListOpen queries one partition at its owner.
func (o *Service) ListOpen(at dispatch.Address, q private.ListQuery) (private.ListResult, error) {
	return o.listAt(at, failedOwners{}, q)
}

func (o *Service) listAt(
	at dispatch.Address, failed failedOwners, q private.ListQuery,
) (private.ListResult, error) {
	request, reply := &listCall{at, q}, new(listReply)
	call := rpc.Call{Op: wire.OpListOpen, Body: request, Budget: listBudget}
	if err := o.askOwner(at, failed, call, reply, func() error { return o.listHere(request, reply) }); err != nil {
		return private.ListResult{}, err
	}
	return reply.ListResult, nil
}

func (o *Service) listHere(q *listCall, reply *listReply) (err error) {
	reply.ListResult, err = o.engine.ListOpen(q.at, q.ListQuery)
	// A schedule acts on the answer, and a former owner knows neither later runs nor later acks.
	if err == nil && q.Filter.Runs && o.member.MayHaveSuccessor(q.at.Topic, q.at.Partition) {
		return relay.ErrLagging
	}
	return o.asOwner(q.at, err)
}

func (o *Service) serveList(r *rpc.Request) (wire.Message, error) {
	request, reply := new(listCall), new(listReply)
	if err := r.Decode(request); err != nil {
		return nil, err
	}
	return reply, relay.ToPeer(o.listHere(request, reply))
}

// actAt applies an action whose names are all in one partition, and returns a result for each.
func (o *Service) actAt(topic string, a private.NamedAction) []private.NamedResult {
	at, err := o.addressOf(topic, a.Names[0].Partition)
	request, reply := &actCall{at, a}, new(actReply)
	if err == nil {
		call := rpc.Call{Op: wire.OpActOnNamed, Body: request, Budget: actBudget}
		err = o.askOwner(at, failedOwners{}, call, reply, func() error { return o.actHere(request, reply) })
	}
	if err == nil && len(reply.results) != len(a.Names) {
		err = relay.FromOwner(errors.New("the reply has the wrong number of results"))
	}
	if err != nil {
		return slices.Repeat([]private.NamedResult{{Err: err}}, len(a.Names))
	}
	return reply.results
}

// actAtNextOwner is like [Service.actAt], but repeats an action that was refused as a whole.
func (o *Service) actAtNextOwner(topic string, a private.NamedAction) (results []private.NamedResult) {
	try := func([]int, time.Duration) []error {
		results = o.actAt(topic, a)
		if slices.ContainsFunc(results, func(r private.NamedResult) bool {
			return !errors.Is(r.Err, engine.ErrUnavailable)
		}) {
			return []error{nil}
		}
		return []error{results[0].Err}
	}
	deadline := o.env.Now().Add(o.ackBudget)
	o.member.FollowOwners(topic, try(nil, 0), deadline, try)
	return results
}

func (o *Service) actHere(q *actCall, reply *actReply) (err error) {
	reply.results, err = o.engine.ActOnNamed(q.at, q.NamedAction)
	for i, r := range reply.results {
		reply.results[i].Err = o.asOwner(q.at, r.Err)
	}
	return o.asOwner(q.at, err)
}

func (o *Service) serveAct(r *rpc.Request) (wire.Message, error) {
	request, reply := new(actCall), new(actReply)
	if err := r.Decode(request); err != nil {
		return nil, err
	}
	return reply, relay.ToPeer(o.actHere(request, reply))
}

// The messages of the two calls. Each implements [wire.Message].
type (
	listCall struct {
		at dispatch.Address
		private.ListQuery
	}
	listReply struct{ private.ListResult }
	actCall   struct {
		at dispatch.Address
		private.NamedAction
	}
	actReply struct{ results []private.NamedResult }
)

func (m *listCall) Fields(c *wire.Codec) {
	addressFields(c, &m.at)
	wire.Int(c, &m.From)
	wire.Int(c, &m.End)
	wire.List(c, &m.Filter.States, len(private.MessageStates), wire.String)
	wire.Bytes(c, &m.Filter.Key)
	wire.String(c, &m.Filter.ID)
	wire.String(c, &m.Filter.Source)
	wire.String(c, &m.Filter.Error)
	wire.Int(c, &m.Limit)
	wire.Bool(c, &m.Whole)
	// A flag is sent only if it or a later one is set, so that new ones can be appended.
	var unused bool // keeps the place of a flag that no supported release sets
	flags := []*bool{
		&m.Complete, &m.Settled, &unused, &m.Origins, &m.Vacancies, &m.Endings, &m.Filter.Runs,
	}
	for i, flag := range flags {
		if c.More(slices.ContainsFunc(flags[i:], func(set *bool) bool { return *set })) {
			wire.Bool(c, flag)
		}
	}
}

func (m *listReply) Fields(c *wire.Codec) {
	wire.List(c, &m.Messages, private.MaxNamed, openMessageFields)
	wire.Int(c, &m.From)
	wire.Int(c, &m.Next)
	wire.Int(c, &m.End)
	wire.Int(c, &m.UnknownErrors)
	hasOrigin := func(m private.OpenMessage) bool { return !m.Origin.IsZero() }
	withEndings := m.Endings != "" || m.Intact != 0
	withOrigins := slices.ContainsFunc(m.Messages, hasOrigin) || len(m.Vacant) > 0 || withEndings
	if c.More(m.Corrupt > 0 || withOrigins) {
		wire.Int(c, &m.Corrupt)
	}
	if c.More(withOrigins) {
		wire.List(c, new([]int64), 0, wire.Int) // keeps the place of the unused flag's answer
		for i := range m.Messages {
			wire.Int(c, &m.Messages[i].Origin.Log)
			wire.Int(c, &m.Messages[i].Origin.Seq)
		}
	}
	if c.More(len(m.Vacant) > 0 || withEndings) {
		wire.List(c, &m.Vacant, private.MaxNamed, wire.Int)
	}
	if c.More(withEndings) {
		wire.String(c, &m.Endings)
		wire.Int(c, &m.Intact)
	}
}

func (m *actCall) Fields(c *wire.Codec) {
	addressFields(c, &m.at)
	wire.String(c, &m.Verb)
	wire.List(c, &m.Names, private.MaxNamed, nameFields)
	wire.Bool(c, &m.Force)
}

func (m *actReply) Fields(c *wire.Codec) {
	wire.List(c, &m.results, private.MaxNamed, func(c *wire.Codec, r *private.NamedResult) {
		e := wire.Error{Status: wire.OK}
		if r.Err != nil {
			e = wire.Error{Status: relay.StatusOf(r.Err), Text: r.Err.Error()}
		}
		wire.Int(c, &e.Status)
		wire.String(c, &e.Text)
		if c.Decoding() {
			r.Err = relay.FromOwner(&e)
		}
		if wire.Int(c, &r.Nonce); r.Nonce != 0 {
			openMessageFields(c, &r.Message)
		}
	})
}

func addressFields(c *wire.Codec, at *dispatch.Address) {
	wire.String(c, &at.Topic)
	wire.String(c, &at.Incarnation)
	wire.Int(c, &at.Partition)
}

func nameFields(c *wire.Codec, n *private.MessageName) {
	wire.Int(c, &n.Partition)
	wire.Int(c, &n.Offset)
	wire.Int(c, &n.Sum)
}

func openMessageFields(c *wire.Codec, m *private.OpenMessage) {
	nameFields(c, &m.Name)
	wire.String(c, &m.State)
	wire.Int(c, &m.Age)
	wire.Int(c, &m.DueIn)
	wire.Int(c, &m.Failures)
	wire.String(c, &m.LastError)
	wire.Int(c, &m.CommittedMs)
	wire.Int(c, &m.Size)
	wire.Bytes(c, &m.Key)
	wire.Bytes(c, &m.Payload)
	wire.Bytes(c, &m.Fields)
}
