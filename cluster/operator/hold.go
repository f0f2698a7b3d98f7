package operator

import (
	"narad/cluster/transport/rpc"
	"narad/cluster/transport/wire"
	"narad/engine/private"
)

// Hold passes h to every member that responds within two seconds. They all need it: followers
// compact their own files, and a partition may move. One that misses it gets the next renewal.
func (o *Service) Hold(h private.Hold) {
	o.engine.Hold(h)
	asking := o.env.NewGroup()
	for _, m := range o.state().Members() {
		if m.ID == o.self || !m.Alive() || o.isAlone() {
			continue
		}
		call := rpc.Call{Peer: m.ID, Op: wire.OpHold, Body: &wire.Report{Value: &h}, Budget: reportWait}
		asking.Go("hold", func() { _ = o.calls.Call(call, nil) })
	}
	asking.Wait()
}

func (o *Service) serveHold(r *rpc.Request) (wire.Message, error) {
	var h private.Hold
	if err := r.Decode(&wire.Report{Value: &h}); err != nil {
		return nil, err
	}
	o.engine.Hold(h)
	return nil, nil
}
