package metastore

// Scratch returns a store that begins with the state s, and keeps its changes in memory. It is for
// trying changes out, and is not safe for concurrent use.
func Scratch(s *State) Store {
	var store scratch
	store.Replica = NewReplica(func(plan Plan) error {
		c, err := plan(store.State())
		if err != nil || c.Op == "" {
			return err
		}
		next, err := store.State().Apply(c)
		if err == nil {
			store.Publish(next)
		}
		return err
	})
	store.Publish(s)
	return store
}

type scratch struct{ *Replica }

func (scratch) Close() error { return nil }
