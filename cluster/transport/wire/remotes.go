package wire

// OpRemotes asks a node about its connections to other clusters: AboutRemotes → AboutRemotes.
var OpRemotes = newOp(70, "remotes")

// AboutRemotes is a request or response of package remote. It is JSON because only operators
// trigger it, and because the response goes into an HTTP body.
type AboutRemotes struct{ JSON []byte }

// Fields implements [Message].
func (m *AboutRemotes) Fields(c *Codec) { Bytes(c, &m.JSON) }

// StalledChild is a remote child that ships nothing from some of a node's partitions.
type StalledChild struct {
	Parent string `json:"parent"`
	Child  string `json:"child"`
	Remote string `json:"remote"`
	State  string `json:"state"`
	// Stuck is set unless the child is paused, or its failure is recent and may end by itself.
	Stuck bool `json:"stuck"`
}
