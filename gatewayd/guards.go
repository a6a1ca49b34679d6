package gatewayd

import (
	"fmt"
	"maps"
	"os"
	"slices"

	"github.com/quartet-kv/quartet/gatewayd/internal/inherit"
	"github.com/quartet-kv/quartet/gatewayd/internal/server"
	"github.com/quartet-kv/quartet/services/cluster"
)

// Guards lists the settings that protect a client port, and that gateways compare.
func Guards() []inherit.Guard { return slices.Clone(inherit.Guards) }

// registeredSettings returns the settings and the guards for the gateway's registration.
func (c Config) registeredSettings() map[string]string {
	port := inherit.Port{
		PlainClients: c.withoutTLS(c.ClientListen), PlainHTTP: c.withoutTLS(c.ClientHTTPListen), PlainConsole: c.withoutTLS(c.ConsoleListen),
		TLS: &c.TLS.TLSInfo, RequiresTLS13: c.TLS.MinVersion == "TLS1.3", OffersTLS13: c.TLS.MaxVersion != "TLS1.2",
		CORS: c.CORS, HostWhitelist: c.HostWhitelist, AuditLogFile: c.AuditLogFile, WithoutJSON: c.WithoutJSON, Profiles: c.Profiles,
	}
	port.Secure = len(port.PlainClients)+len(port.PlainHTTP) < len(c.ClientListen)+len(c.ClientHTTPListen)
	values := inherit.Abbreviate(c.settings())
	maps.Copy(values, port.Guards())
	return values
}

// withoutTLS returns the addresses that have no TLS, as host:port or unix:path.
func (c Config) withoutTLS(addrs []string) (plain []string) {
	for _, a := range addrs {
		addr, secure, _ := server.ParseAddress(a, c.TLS.on()) // Validate reports the error
		if !secure {
			plain = append(plain, addr)
		}
	}
	return plain
}

// narrowed returns c with the inherited guards that the given number of members has, except for the fixed flags.
func (c Config) narrowed(view cluster.View, least int, fixed []string) Config {
	web := inherit.Web{CORS: c.CORS, WithoutJSON: c.WithoutJSON}.Narrowed(view, least, fixed)
	c.CORS = web.CORS
	c.WithoutJSON = web.WithoutJSON
	return c
}

// fileVersion returns a text that changes with a regular file, and "" for any other path.
func fileVersion(path string) string {
	info, err := os.Stat(path)
	if err != nil || !info.Mode().IsRegular() {
		return ""
	}
	return fmt.Sprint(info.ModTime(), info.Size(), info.Mode())
}
