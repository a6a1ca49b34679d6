package etcdflags_test

import (
	"testing"

	"github.com/quartet-kv/quartet/services/lib/settings"
)

func TestAdviceNamesTheVariableThatTheOperatorSets(t *testing.T) {
	for variable, want := range map[string]string{
		"PATH=/bin":                    `--cors='$a' (or ETCD_CORS='$a')`,
		"QUARTET_GATEWAYD_CORS=":       `--cors='$a' (or QUARTET_GATEWAYD_CORS='$a')`, // as in Compose
		"QUARTET_GATEWAYD_CORS=unread": `--cors='$a' (or ETCD_CORS='$a')`,
	} {
		_, err := parse(t, []string{variable})
		if got := settings.Advice("cors", "$a"); got != want || err != nil {
			t.Errorf("with %s: got %s, %v", variable, got, err)
		}
	}
}
