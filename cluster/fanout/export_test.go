package fanout

var (
	MayHaveMoved = (*Fanout).mayHaveMoved
	LastCursors  = (*Fanout).lastCursors
)
