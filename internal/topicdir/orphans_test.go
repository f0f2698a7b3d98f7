package topicdir

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"narad/env"
	"narad/internal/record"
	"narad/sim"
	"narad/wal"
)

// One failed read of the WAL must not quarantine a directory. After two, any incarnation may have
// messages.
func TestAddressedInRereadsTheWAL(t *testing.T) {
	const sent, other = "0000000000000001", "0000000000000002"
	for failures := range 3 {
		w := sim.New(sim.Options{Seed: 1})
		m := w.Machine("m", sim.MachineConfig{})
		m.Boot(func(e *env.Env) {
			dir, err := e.FS().OpenRoot("wal", true)
			require.NoError(t, err)
			log, err := wal.Open(e, dir, wal.Options{})
			require.NoError(t, err)
			defer log.Close()
			_, err = log.Append(record.AppendProduce(nil, record.Produce{Topic: "t", Incarnation: sent}))
			require.NoError(t, err)

			for range failures {
				m.AimFault(sim.FailEIO, sim.OpRead, func(path string) bool {
					return strings.HasSuffix(path, ".wal")
				})
			}
			addressed := AddressedIn(log)
			assert.True(t, addressed(sent), "%d failures", failures)
			assert.Equal(t, failures == 2, addressed(other), "%d failures", failures)
			assert.Zero(t, m.Armed())
		})
		require.NoError(t, w.Run(time.Minute))
	}
}
