package tracing

import (
	"context"
	"fmt"
	"net/url"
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
	exporter, err := otlptracehttp.New(context.Background(), followScheme(os.Getenv)...)
	if err != nil {
		return nil, fmt.Errorf("observe: create trace exporter: %w", err)
	}

	attributes := []attribute.KeyValue{
		attribute.String("service.version", version), attribute.String("service.instance.id", node),
	}
	if !resource.Environment().Set().HasValue("service.name") {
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
	_, endpoint := exporterSetting(env, "ENDPOINT")
	exporter := strings.ToLower(strings.TrimSpace(env("OTEL_TRACES_EXPORTER")))
	disabled := strings.EqualFold(env("OTEL_SDK_DISABLED"), "true") || exporter == "none"
	configured := exporter != "" || endpoint != ""
	switch {
	case disabled || !configured:
		return false, nil
	case exporter != "" && exporter != "otlp":
		return false, fmt.Errorf("OTEL_TRACES_EXPORTER is %q, but must be otlp or none", exporter)
	}
	name, protocol := exporterSetting(env, "PROTOCOL")
	if protocol != "" && !strings.EqualFold(protocol, "http/protobuf") {
		return false, fmt.Errorf("%s is %q, but must be http/protobuf", name, protocol)
	}
	return true, nil
}

// exporterSetting returns the variable that decides a setting of the exporter, and its value. The
// one for traces takes precedence over the one for all signals.
func exporterSetting(env func(string) string, setting string) (name, value string) {
	for _, prefix := range []string{"OTEL_EXPORTER_OTLP_TRACES_", "OTEL_EXPORTER_OTLP_"} {
		if value := strings.TrimSpace(env(prefix + setting)); value != "" {
			return prefix + setting, value
		}
	}
	return "", ""
}

// followScheme returns options with which the endpoint's scheme alone decides whether TLS is used,
// as OTLP specifies for HTTP. Otherwise the variables that are meant for another signal's endpoint
// would: the exporter lets INSECURE turn https into http, and refuses http beside a CERTIFICATE.
func followScheme(env func(string) string) []otlptracehttp.Option {
	name, endpoint := exporterSetting(env, "ENDPOINT")
	u, err := url.Parse(endpoint)
	if err != nil || u.Scheme != "http" && u.Scheme != "https" {
		return nil
	}
	if name == "OTEL_EXPORTER_OTLP_ENDPOINT" {
		u = u.JoinPath("v1/traces")
	}
	options := []otlptracehttp.Option{otlptracehttp.WithEndpointURL(u.String())}
	if u.Scheme == "http" {
		options = append(options, otlptracehttp.WithTLSClientConfig(nil))
	}
	return options
}
