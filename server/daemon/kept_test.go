package daemon

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"narad/cluster"
	"narad/engine/event"
)

// A status used to search all directories itself, and so timed out on a node with many topics.
func TestStatusDoesNotWaitForALongSearch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		results := make(chan []cluster.QuarantinedCopy)
		var k keptData
		list := func(wantWait time.Duration) []cluster.QuarantinedCopy {
			began := time.Now() // virtual
			found := k.list()
			require.Equal(t, wantWait, time.Since(began))
			return found
		}
		finish := func(found ...cluster.QuarantinedCopy) {
			results <- found
			synctest.Wait()
		}

		k.start(func() []cluster.QuarantinedCopy { return <-results })
		require.Empty(t, list(urgentKeptWait))
		finish()
		time.Sleep(restFactor*urgentKeptWait - 2*time.Second)
		require.Empty(t, list(0))
		require.Nil(t, k.running, "the list is still good")

		time.Sleep(time.Second)
		require.Empty(t, list(routineKeptWait))
		require.Empty(t, list(0))

		// The search in progress may have passed this directory already.
		k.listen(event.DirectoryKept{})
		finish()
		finish(cluster.QuarantinedCopy{Dir: "kept"})
		require.Len(t, list(0), 1)

		// Its removal shows in the first status after the list has expired.
		time.Sleep(maxKeptFor)
		time.AfterFunc(urgentKeptWait/2, func() { results <- nil })
		require.Empty(t, list(urgentKeptWait/2))

		k.stop()
		k.listen(event.DirectoryKept{})
		require.Nil(t, k.running)
	})
}
