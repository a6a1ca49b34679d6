package cli

import (
	"strings"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestRemedyDistinguishesALostQuorumFromAWrongEndpoint(t *testing.T) {
	for message, want := range map[string]string{
		"there is no connection available": "cannot reach a quorum",
		"connection refused":               "check --endpoints",
	} {
		if got := withRemedy(status.Error(codes.Unavailable, message)); !strings.Contains(got.Error(), want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
