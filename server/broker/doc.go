// Package broker holds the rules that apply to a client's request whatever its protocol: who may do
// what, how a node's resources are shared, and what an error means. A front, such as package
// server, parses requests, calls the broker and encodes the results. The broker holds no queue
// state. It runs in the simulator, without connections, users and schemas.
//
// This package is not a stable API.
//
// A node has one [Broker], which all its fronts share, and each request has one [Call]:
//
//	call.Begin(b, client, conn)
//	defer call.End(request)
//	err := call.Login(name, password) // or LoginSigned, for an access key
//	...
//	id, err := call.Produce(m) // or Receive, Settle, Change, ...
//	...
//	failure := call.Explain(err, topic) // a code, an outcome, and a text that is safe to send
//
// # Invariants
//
//	B1  Every operation authorizes and admits its call, so a front cannot skip a check. A front
//	    may run the first steps early, with Authorize or AdmitProduce, to refuse a request before
//	    it reads the body. The operation then does not repeat them.
//	B2  A call loses its rights with its credential or its grant. A produce or an ack is checked
//	    again once its body has arrived, a receive while it waits and before it is sent, and a
//	    metadata change against the state that it is applied to.
//	B3  A leased message that the front did not send is released immediately (INF-37).
//	B4  An error has the outcome NoEffect only if that is certain.
//	B5  The text from Explain contains no internal details, and no name of a linked topic that the
//	    user may not see.
//	B6  End releases everything that a call holds.
//	B7  Unless it is forced, a change drops no open messages but those of the topic that it
//	    deletes or purges. It is refused with a count of the loss.
//
// Package brokertest checks these rules, both directly and through a front.
//
// Read call.go first, then authorize.go, produce.go and receive.go. limits.go lists what is shared
// among tenants, and codes.go what can go wrong.
package broker
