package wire

// OpRemotes asks a node about its connections to other clusters: AboutRemotes → AboutRemotes.
var OpRemotes = newOp(70, "remotes")

// AboutRemotes is a request or response of package remote. It is JSON because only operators
// trigger it, and because the response goes into an HTTP body.
type AboutRemotes struct{ JSON []byte }

// Fields implements [Message].
func (m *AboutRemotes) Fields(c *Codec) { Bytes(c, &m.JSON) }
