package sim

import "time"

// Incident is something that the simulator has done to a machine or a link, other than a crash. It
// is reported when it takes effect, whoever has asked for it; see [Options.OnIncident].
type Incident struct {
	Kind    IncidentKind
	Machine string
	Peer    string        // the other end, if it concerns a link
	Op      Op            // of a CallFailed
	For     time.Duration // how long it lasts from now, or the size of a ClockStepped
}

// IncidentKind is the kind of an [Incident].
type IncidentKind uint8

// The kinds of incident.
const (
	TaskDelayed   IncidentKind = iota // the scheduler holds a task back
	CallDelayed                       // a file call is slow
	CallFailed                        // a file call has failed through a fault or a full disk
	MachinePaused                     // see [Machine.Pause]
	ClockStepped                      // the wall clock jumps, also at a power loss
	PacketDelayed                     // a write to a session is slow to arrive
	SessionBroken                     // data in flight may be lost
	LinkCut                           // in one direction, until LinkReopened
	LinkReopened
	MetadataStalled // the machine applies no changes of the metadata; a later one replaces it
)

// Delays up to these are those of a healthy machine and network, and so no incidents.
const (
	HealthyDelay       = 10 * time.Millisecond // of a task or a file call
	healthyPacketDelay = 50 * time.Millisecond
)

func (w *World) report(i Incident) {
	if w.options.OnIncident != nil {
		w.options.OnIncident(i)
	}
}

// ReportMetadataStall reports a MetadataStalled, which only the model of the metadata knows of.
func (m *Machine) ReportMetadataStall(d time.Duration) {
	m.w.report(Incident{Kind: MetadataStalled, Machine: m.name, For: d})
}

// reportDelay reports that a task of m has to wait for d, if that is unusually long.
func (m *Machine) reportDelay(kind IncidentKind, d time.Duration) {
	if d > HealthyDelay {
		m.w.report(Incident{Kind: kind, Machine: m.name, For: d})
	}
}
