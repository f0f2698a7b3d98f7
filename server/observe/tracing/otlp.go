package tracing

import (
	"context"
	"fmt"
	"os"
	"strings"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/exporters/otlp/otlptrace/otlptracehttp"
	"go.opentelemetry.io/otel/sdk/resource"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
)

// Only this file uses the exporter, which is by far the largest dependency because it pulls in
// OTLP's protocol buffers.

// New starts a tracer if the environment asks for one, with OTEL_TRACES_EXPORTER=otlp or an
// OTLP endpoint. The exporter and the sampler read the other OTEL_* variables themselves. It
// returns nil if traces are off.
func New(version, node string) (*Tracer, error) {
	on, err := tracesWanted(os.Getenv)
	if err != nil || !on {
		return nil, err
	}
	exporter, err := otlptracehttp.New(context.Background())
	if err != nil {
		return nil, fmt.Errorf("observe: create trace exporter: %w", err)
	}

	attributes := []attribute.KeyValue{
		attribute.String("service.version", version), attribute.String("service.instance.id", node),
	}
	if os.Getenv("OTEL_SERVICE_NAME") == "" {
		attributes = append(attributes, attribute.String("service.name", "narad"))
	}
	about, err := resource.Merge(resource.Default(), resource.NewSchemaless(attributes...))
	if err != nil {
		return nil, fmt.Errorf("observe: create trace resource: %w", err)
	}
	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter), sdktrace.WithResource(about))
	return startTracer(provider), nil
}

// tracesWanted reads the variables that turn traces on.
func tracesWanted(env func(string) string) (bool, error) {
	endpoint := env("OTEL_EXPORTER_OTLP_ENDPOINT") + env("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT")
	exporter := env("OTEL_TRACES_EXPORTER")
	disabled := strings.EqualFold(env("OTEL_SDK_DISABLED"), "true") || exporter == "none"
	configured := exporter != "" || endpoint != ""
	switch {
	case disabled || !configured:
		return false, nil
	case exporter != "" && exporter != "otlp":
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER is %q, but must be otlp or none", exporter)
	}
	for _, name := range []string{"OTEL_EXPORTER_OTLP_TRACES_PROTOCOL", "OTEL_EXPORTER_OTLP_PROTOCOL"} {
		if protocol := env(name); protocol != "" && protocol != "http/protobuf" {
			return false, fmt.Errorf("%s is %q, but must be http/protobuf", name, protocol)
		}
	}
	return true, nil
}
