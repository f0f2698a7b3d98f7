package server

// Request body limits, in bytes.
const (
	maxBody      = 1 << 20
	maxBatchBody = 16 << 20 // before and after decompression
	maxAckBody   = 64 << 10
)

// body is ReadBody followed by [broker.Call.BodyArrived], which only metadata changes need.
func (x *exchange) body(limit int64) ([]byte, error) {
	body, err := x.ReadBody(limit)
	if err != nil {
		return nil, err
	}
	return body, x.call.BodyArrived(len(body))
}
