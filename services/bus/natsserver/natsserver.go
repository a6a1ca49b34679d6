// Package natsserver embeds a NATS server in the calling process. Tests and the command "quartet nats" use
// it, so that no separate NATS installation is needed.
package natsserver

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/nats-io/nats-server/v2/server"
)

// readyTimeout bounds the start.
const readyTimeout = 10 * time.Second

// tlsTimeout bounds a client's handshake.
const tlsTimeout = 10 * time.Second

// Config is where a Server listens.
type Config struct {
	// Host; default 127.0.0.1.
	Host string
	// Port; 0 takes a free one.
	Port int
	// PayloadBytesMax is the largest message; 0 is NATS' own 1 MiB.
	PayloadBytesMax int32
	// TLS demands certificates of clients, as its ClientCAs say, and lets only
	// those publish and subscribe whose role may; nil is none.
	TLS *tls.Config
	// Publisher and Subscriber are the roles (organizational units) that may.
	Publisher, Subscriber string
	// Log gets what the server says; nil discards.
	Log *slog.Logger
}

// Server is a running NATS server.
type Server struct {
	server *server.Server
}

// Start returns a server that takes connections. It keeps nothing on disk and
// does not touch the process' signals.
func Start(c Config) (*Server, error) {
	if c.Host == "" {
		c.Host = "127.0.0.1"
	}
	if c.Port == 0 {
		c.Port = server.RANDOM_PORT
	}
	o := &server.Options{
		ServerName: "quartet-bus",
		Host:       c.Host,
		Port:       c.Port,
		MaxPayload: c.PayloadBytesMax,
		NoSigs:     true, // else it would end the process by itself
		NoLog:      c.Log == nil,
	}
	if c.TLS != nil {
		o.TLSConfig, o.TLSTimeout, o.CustomClientAuthentication = c.TLS, tlsTimeout.Seconds(), roles{c.Publisher, c.Subscriber}
	}
	s, err := server.NewServer(o)
	if err != nil {
		return nil, fmt.Errorf("NATS server: %w", err)
	}
	if c.Log != nil {
		s.SetLoggerV2(logger{c.Log}, false, false, false)
	}
	go s.Start()
	if !s.ReadyForConnections(readyTimeout) {
		s.Shutdown()
		return nil, fmt.Errorf("NATS server at %s:%d is not ready after %v", c.Host, c.Port, readyTimeout)
	}
	return &Server{s}, nil
}

// roles lets everybody with a certificate connect, as health checks do, and no more. The bus has
// every value that is written, and users' certificates may be of the same authority.
type roles struct{ publisher, subscriber string }

// Check implements server.Authentication.
func (r roles) Check(c server.ClientAuthentication) bool {
	state := c.GetTLSConnectionState()
	if state == nil || len(state.VerifiedChains) == 0 {
		return false
	}
	subject := state.VerifiedChains[0][0].Subject
	only := func(role string) *server.SubjectPermission {
		if slices.Contains(subject.OrganizationalUnit, role) {
			return nil
		}
		return &server.SubjectPermission{Deny: []string{">"}}
	}
	c.RegisterUser(&server.User{Username: subject.CommonName, Permissions: &server.Permissions{Publish: only(r.publisher), Subscribe: only(r.subscriber)}})
	return true
}

// URL is where clients connect.
func (s *Server) URL() string { return s.server.ClientURL() }

// Run waits until ctx ends, stops the server and returns ctx's error.
func (s *Server) Run(ctx context.Context) error {
	<-ctx.Done()
	s.Stop()
	return ctx.Err()
}

// Stop ends every connection and waits until the server is gone.
func (s *Server) Stop() {
	s.server.Shutdown()
	s.server.WaitForShutdown()
}

// logger hands the server's lines to slog.
type logger struct{ *slog.Logger }

func (l logger) Noticef(format string, v ...any) { l.Info(fmt.Sprintf(format, v...)) }
func (l logger) Warnf(format string, v ...any)   { l.Warn(fmt.Sprintf(format, v...)) }
func (l logger) Errorf(format string, v ...any)  { l.Error(fmt.Sprintf(format, v...)) }
func (l logger) Fatalf(format string, v ...any)  { l.Error(fmt.Sprintf(format, v...)) }
func (l logger) Debugf(format string, v ...any)  { l.Debug(fmt.Sprintf(format, v...)) }
func (l logger) Tracef(format string, v ...any)  { l.Debug(fmt.Sprintf(format, v...)) }
