package wire

// Operations of package group, which defines their messages.
var (
	OpGroupFrame = newOp(110, "group_frame") // posted, so there is no reply
	OpGroupFetch = newOp(111, "group_fetch") // → Raw
)
