package load

import (
	"fmt"
	"time"

	"narad/bench/report"
)

// RawStats is the result of Raw.
type RawStats struct {
	Rate    float64        `json:"per_second"` // requests per second
	Latency report.Latency `json:"latency"`
	CPU     float64        `json:"cpu_us"` // server CPU µs per request
}

// Raw measures a non-Narad server by POSTing bodies of the given size to "/". It uses the same HTTP
// client as the other runs.
func Raw(server *Server, clients, size int, d time.Duration) (RawStats, error) {
	var ph phase
	ph.produce.Store(true)
	all := make([]session, clients)
	posters := make([]*poster, clients)
	body := newPayload(size)
	for i := range all {
		posters[i] = &poster{phase: &ph, request: request("POST", "/", server.Host, body)}
		all[i] = posters[i]
	}
	l, err := startLoop([]string{server.Host}, all)
	if err != nil {
		return RawStats{}, err
	}
	time.Sleep(min(warmUp, d))
	cpu, _ := server.CPU()
	begin := now()
	ph.measuring.Store(true)
	time.Sleep(d)
	ph.measuring.Store(false)
	seconds := float64(now()-begin) / float64(time.Second)
	end, _ := server.CPU()
	ph.produce.Store(false)
	err = l.wait()
	var list [][]int64
	n := 0
	for _, p := range posters {
		list = append(list, p.took)
		n += len(p.took)
	}
	return RawStats{
		Rate: float64(n) / seconds, Latency: report.Distribution(list...),
		CPU: float64(end-cpu) / float64(time.Microsecond) / float64(max(n, 1)),
	}, err
}

// poster is a session that repeats the same request.
type poster struct {
	phase   *phase
	request []byte
	sent    int64
	took    []int64
}

func (p *poster) next() ([]byte, int64) {
	if !p.phase.produce.Load() {
		return nil, never
	}
	p.sent = now()
	return p.request, 0
}

func (p *poster) reply(a response) error {
	if a.status != 202 {
		return fmt.Errorf("load: a POST got status %d", a.status)
	}
	if p.phase.measuring.Load() {
		p.took = append(p.took, now()-p.sent)
	}
	return nil
}
