package partition

import "errors"

// These errors never reach the client. The request restarts with its remaining wait.
var (
	ErrRetired      = errors.New("the topic is gone or was replaced")
	ErrLeaseExpired = errors.New("the lease expired before the response was sent")
)
