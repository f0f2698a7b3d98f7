package partition

import "errors"

// These errors never reach a client. The engine restarts the request, with what is left of its wait
// time.
var (
	ErrRetired      = errors.New("the topic is gone or was replaced")
	ErrLeaseExpired = errors.New("the lease expired before the response was sent")
)
