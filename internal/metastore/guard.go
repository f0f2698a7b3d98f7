package metastore

// Guard is a precondition of a change, such as the caller's permission. It sees exactly the state
// that the change is applied to, and vetoes the change by returning an error. It runs only on the
// proposing node, may run more than once, and must not block.
type Guard func(*State) error

// Check returns the error of the first guard that rejects s, or nil.
func (s *State) Check(guards ...Guard) error {
	for _, guard := range guards {
		if err := guard(s); err != nil {
			return err
		}
	}
	return nil
}

// Guarded returns a view of store in which every change must pass the guards. A vetoed change
// returns an error that wraps the guard's.
func Guarded(store Store, guards ...Guard) Store {
	if len(guards) == 0 {
		return store
	}
	return Intercept(store, func(plan Plan) error {
		return store.Propose(func(s *State) (Change, error) {
			if err := s.Check(guards...); err != nil {
				return Change{}, err
			}
			return plan(s)
		})
	})
}

// Intercept returns a view of store that makes every change through propose.
func Intercept(store Store, propose Propose) Store {
	// Both embedded fields have the methods that make changes. Wrapping the store puts its methods
	// one level deeper, so that Go selects the proposer's.
	type reader struct{ Store }
	return struct {
		proposer
		reader
	}{proposer{propose}, reader{store}}
}
