package gatewayd

import "testing"

// Gateways of older releases compare and parse the published text, so it must not follow the flag's notation.
func TestPublishedRequestLimitHasNoUnit(t *testing.T) {
	got := DefaultConfig().settings()["max-request-bytes"]
	if got != "1572864" {
		t.Errorf("the gateway publishes --max-request-bytes=%s", got)
	}
}
