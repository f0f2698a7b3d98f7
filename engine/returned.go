package engine

import "time"

// OldestReturned finds the message of a local, tracked partition that has been open for longest
// although consumers have had it: they have failed it or put it off. Its age counts from when it
// was first due. It looks only at entries in memory, opens nothing and does not count as a use.
func (e *core) OldestReturned(topic string, index int32) (offset int64, age time.Duration, found bool) {
	if !e.gate.Enter() {
		return 0, 0, false
	}
	defer e.gate.Leave()
	t, err := e.topic(topic)
	if err != nil || index < 0 || int(index) >= len(t.Partitions()) {
		return 0, 0, false
	}
	return t.Partitions()[index].OldestReturned()
}
