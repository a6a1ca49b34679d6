package daemon

import (
	"context"
	"io"
	"log"
	"log/slog"
	"os"
	"strings"
	"sync"

	"google.golang.org/grpc/grpclog"
)

// SetDefaultLog sends to logger what libraries write to the default loggers of slog, log (net/http and
// OpenTelemetry use it) and gRPC. The first call must precede any use of gRPC, whose logger has no lock.
func SetDefaultLog(logger *slog.Logger) {
	log.SetFlags(log.Lshortfile) // makes slog record the caller
	slog.SetLogLoggerLevel(slog.LevelWarn)
	slog.SetDefault(logger)
	redirectGRPCOnce.Do(redirectGRPC)
}

var redirectGRPCOnce sync.Once

func redirectGRPC() {
	if os.Getenv("GRPC_GO_LOG_SEVERITY_LEVEL") != "" {
		return // the user asked for gRPC's own logger
	}
	// gRPC warns about every failed connection attempt, which is routine while the members of a cluster start.
	// The first writer receives the lines of all severities.
	grpclog.SetLoggerV2(grpclog.NewLoggerV2(grpcLines{}, io.Discard, io.Discard))
}

// grpcLines passes gRPC's lines, "DATE TIME SEVERITY: TEXT", to the default logger. Errors keep their level, and
// all other lines are logged at debug level.
type grpcLines struct{}

func (grpcLines) Write(line []byte) (int, error) {
	head, text, _ := strings.Cut(strings.TrimSpace(string(line)), ": ")
	level := slog.LevelDebug
	if strings.HasSuffix(head, "ERROR") || strings.HasSuffix(head, "FATAL") {
		level = slog.LevelError
	}
	slog.Log(context.Background(), level, "grpc: "+text)
	return len(line), nil
}
