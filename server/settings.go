package server

import (
	"fmt"
	"reflect"

	"narad/engine"
	"narad/internal/metastore"
	"narad/server/broker"
)

// jsonTypes has the type that a value of each unit is decoded into. It is nil if the value is
// absent or null.
var jsonTypes = map[metastore.Unit]reflect.Type{
	metastore.UnitCount:   reflect.TypeFor[*int64](),
	metastore.UnitMillis:  reflect.TypeFor[*int64](),
	metastore.UnitBytes:   reflect.TypeFor[*int64](),
	metastore.UnitBool:    reflect.TypeFor[*bool](),
	metastore.UnitTopic:   reflect.TypeFor[*string](),
	metastore.UnitText:    reflect.TypeFor[*string](),
	metastore.UnitRate:    reflect.TypeFor[*metastore.Rate](),
	metastore.UnitDelays:  reflect.TypeFor[*[]int64](),
	metastore.UnitWeights: reflect.TypeFor[*map[string]int](),
}

// embeddedRequest is the name under which withSettings embeds a request.
const embeddedRequest = "Request"

// withSettings returns a struct that has the fields of a request, and one for each setting.
func withSettings(request any) reflect.Value {
	fields := []reflect.StructField{{Name: embeddedRequest, Type: reflect.TypeOf(request), Anonymous: true}}
	for _, s := range metastore.Settings {
		tag := reflect.StructTag(`json:"` + s.Name + `"`)
		fields = append(fields, reflect.StructField{Name: s.Field, Type: jsonTypes[s.Unit], Tag: tag})
	}
	return reflect.New(reflect.StructOf(fields)).Elem()
}

// decodeWithSettings is [decodeStrict] for a body that has a topic's settings besides the fields of
// Request.
func decodeWithSettings[Request any](body []byte) (req Request, _ metastore.Values, _ error) {
	decoded := withSettings(req)
	if err := decodeStrict(body, decoded.Addr().Interface()); err != nil {
		return req, nil, err
	}

	values := metastore.Values{}
	for _, s := range metastore.Settings {
		if v := decoded.FieldByName(s.Field); !v.IsNil() {
			values[s.Name] = v.Elem().Interface()
		}
	}
	return decoded.Field(0).Interface().(Request), values, nil
}

// patchOf checks the settings of a request, and returns them in the engine's form.
func patchOf(values metastore.Values, d broker.TopicDefaults) (p engine.TopicPatch, err error) {
	if n, given := values["partitions"].(int64); given && (n < 1 || n > int64(d.MaxPartitions)) {
		return p, badPartitions(n, d)
	}
	if err := values.Check(); err != nil {
		return p, fmt.Errorf("%w: %w", engine.ErrInvalid, err)
	}
	broker.PatchForm.Set(&p, values)
	// The engine would take 0 for its own default.
	if valueOr(p.MaxInFlight, 1) == 0 {
		p.MaxInFlight = &d.MaxInFlight
	}
	if valueOr(p.MaxAckedAhead, 1) == 0 {
		p.MaxAckedAhead = &d.MaxAckedAhead
	}
	return p, nil
}

func badPartitions(n int64, d broker.TopicDefaults) error {
	return badf("{partitions} is %d, must be between %d and %d; a tracked topic may have 1 or 2",
		n, broker.MinPlainPartitions, d.MaxPartitions)
}

// valueOr returns the value of an optional field, or fallback if it is absent.
func valueOr[T any](p *T, fallback T) T {
	if p == nil {
		return fallback
	}
	return *p
}

func orZero[T any](p *T) T {
	var zero T
	return valueOr(p, zero)
}
