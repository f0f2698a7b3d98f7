package server

import "narad/server/broker/schema"

// Request body limits, in bytes.
const (
	maxBody      = 1 << 20
	maxBatchBody = 16 << 20 // before and after decompression
	maxAckBody   = 64 << 10
)

// body reads a JSON body, and reserves the memory to decode it. Produces and acks use ReadBody
// instead: they change no metadata, and their parsers build no tree.
func (x *exchange) body(limit int64) ([]byte, error) {
	body, err := x.ReadBody(limit)
	if err != nil {
		return nil, err
	}
	if err := x.call.BodyArrived(len(body)); err != nil {
		return nil, err
	}
	quoting := 8 * int64(len(body)) // the error for an unknown field has all of its name
	return body, x.call.ReserveDecoding(schema.DecodingBytes(body) + quoting)
}
