package fanout

var MayHaveMoved = (*Fanout).mayHaveMoved
