package cli

import (
	"regexp"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

// Several commands declare flags of the same name or kind, and a forgotten property could reveal a password.
func TestSimilarFlagsHaveTheSameProperties(t *testing.T) {
	rules := []struct {
		names, kind string
		serversOnly bool
		property    settings.Property
	}{
		{`^(engine|engine-profile|log-level|log-format|auto-compaction-mode|write-out)$`, "string", false, settings.Caseless},
		{`^engine$`, "string", false, settings.Overridable},
		{`^tls-m..-version$`, "string", false, settings.TLSVersion},
		{`^(election-timeout|heartbeat-interval)$`, "duration", false, settings.Milliseconds},
		{`(urls|listen|endpoints)$`, "stringSlice", false, settings.Address},
		{`(urls|listen|addr|-tracing-address|endpoints)$`, "string", true, settings.Address},
		{`^nats$`, "string", true, settings.BusAddress},
		{`^(.*cluster|auth|rejoin)-token$`, "string", true, settings.Opaque},
		{`^root-password-file$`, "string", true, settings.ContentVariable},
	}
	var visit func(*cobra.Command)
	visit = func(cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			for _, r := range rules {
				applies := f.Value.Type() == r.kind && (!r.serversOnly || cmd.Flag("config-file") != nil)
				if applies && regexp.MustCompile(r.names).MatchString(f.Name) && !r.property.Of(f) {
					t.Errorf("%s --%s lacks the property %s", cmd.CommandPath(), f.Name, r.property)
				}
			}
		})
		for _, sub := range cmd.Commands() {
			visit(sub)
		}
	}
	visit(command())
}
