package load

import (
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"

	"narad/bench/report"
)

// Ordered compares the flow of an ordered topic with that of a tracked one, over HTTP. The messages
// of both cycle through the given number of keys.
func Ordered(o CompareOptions, keys int) ([]report.Section, error) {
	title := fmt.Sprintf("Ordered topics compared with tracked ones, with %d keys", keys)
	arms := [2]string{"tracked", "ordered"}
	spec := Spec{Mode: Full, Clients: 64, Duration: o.Duration, topic: "jobs", keys: keys}.withDefaults()
	dir := filepath.Join(o.Dir, "flow")
	section, err := o.compare(title, arms, func(arm int, s *figures) error {
		err := o.serve(dir, func(server *Server) error {
			topic := fmt.Appendf(nil, `{"name":%q,"partitions":%d,%q:true}`,
				spec.topic, spec.Partitions, arms[arm])
			if _, _, err := server.call(http.MethodPost, "/v1/topics", topic); err != nil {
				return err
			}
			r, err := RunServer(spec, server)
			s.addResult(arm, r)
			return err
		})
		return errors.Join(err, os.RemoveAll(dir))
	})
	return []report.Section{section}, err
}
