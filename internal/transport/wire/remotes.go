package wire

// OpRemotes asks a node about its connections to other clusters: AboutRemotes → AboutRemotes.
var OpRemotes = newOp(70, "remotes")

// AboutRemotes is a question or an answer of package remote. It is JSON, because only operators
// cause it, and because the answer goes into an HTTP body.
type AboutRemotes struct{ JSON []byte }

// Fields implements [Message].
func (m *AboutRemotes) Fields(c *Codec) { Bytes(c, &m.JSON) }
