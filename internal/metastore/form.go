package metastore

import (
	"reflect"
	"time"
)

// Form reads and writes the settings in a struct of type T, such as the stored record or one of the
// engine's public types. Those stay flat structs, so that applications can write them as literals.
//
// A setting is in the field that [Setting.Field] names, or preferably in one of that name plus
// "Ms". The field's type may be the API's for its [Unit], any other integer, a duration or a list
// of them, [Backoff] or [Weights]. It may also be a pointer, which is nil if the setting is absent.
type Form[T any] struct {
	fields map[string][]int // the index of each setting's field, by the setting's name
}

// FormOf returns the form of T, which need not have every setting.
func FormOf[T any]() Form[T] {
	f := Form[T]{map[string][]int{}}
	for _, s := range Settings {
		for _, name := range []string{s.Field, s.Field + "Ms"} {
			if field, found := reflect.TypeFor[T]().FieldByName(name); found {
				f.fields[s.Name] = field.Index
			}
		}
	}
	return f
}

// TopicForm is the form of the stored record. It lacks expire; see [Topic.Expires].
var TopicForm = FormOf[Topic]()

// Get returns the settings in a struct, with the types that it has for them.
func (f Form[T]) Get(from *T) Values {
	values := make(Values, len(f.fields))
	for name, index := range f.fields { // order-free: each on its own
		if v := reflect.Indirect(reflect.ValueOf(from).Elem().FieldByIndex(index)); v.IsValid() {
			values[name] = v.Interface()
		}
	}
	return values
}

// Set stores those values that T has fields for. Check them first, since one that is out of range
// may not fit its field.
func (f Form[T]) Set(to *T, values Values) {
	for name, value := range values { // order-free: each on its own
		index, found := f.fields[name]
		if !found {
			continue
		}
		field := reflect.ValueOf(to).Elem().FieldByIndex(index)
		if field.Kind() == reflect.Pointer {
			field.Set(reflect.New(field.Type().Elem()))
			field = field.Elem()
		}
		if reflect.TypeOf(value) != field.Type() {
			value = valueLike(field.Interface(), apiValue(value))
		}
		field.Set(reflect.ValueOf(value).Convert(field.Type()))
	}
}

// InAPIForm returns a setting's value with the type that its [Unit] names, or nil if it is absent.
func (v Values) InAPIForm(name string) any { return apiValue(v[name]) }

// apiValue converts the value of a field to the API's form.
func apiValue(value any) any {
	switch v := value.(type) {
	case int:
		return int64(v)
	case int32:
		return int64(v)
	case time.Duration:
		return v.Milliseconds()
	case []time.Duration:
		var delays []int64
		for _, d := range v {
			delays = append(delays, d.Milliseconds())
		}
		return delays
	case Backoff:
		return v.DelaysMs()
	case Weights:
		return v.Map()
	}
	return value
}

// valueLike is the inverse of apiValue, for the type of model. It leaves integers to its caller.
func valueLike(model, value any) any {
	// It saturates, because the HTTP API accepts a retention that a duration cannot hold.
	duration := func(ms int64) time.Duration { return time.Duration(min(ms, longestMs)) * time.Millisecond }
	switch model.(type) {
	case time.Duration:
		return duration(value.(int64))
	case []time.Duration:
		var delays []time.Duration
		for _, ms := range value.([]int64) {
			delays = append(delays, duration(ms))
		}
		return delays
	case Backoff:
		return NewBackoff(value.([]int64)...)
	case Weights:
		return NewWeights(value.(map[string]int))
	}
	return value
}
