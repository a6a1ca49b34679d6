package pods

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
)

// nameAlphabet has the characters of Kubernetes' generated names.
const nameAlphabet = "bcdfghjklmnpqrstvwxz2456789"

var vocabulary = strings.Fields(`account admin agent alert analytics api archive audit auth backend backup batch billing broker
	bucket buffer cache canary cart catalog cert channel checkout client cluster collector config connection consumer controller
	customer dashboard data database debug delivery device discovery domain edge email enabled endpoint engine event exporter
	feature feed filter fraud frontend gateway graph grpc health heap host identity image index ingest interval inventory invoice
	java job kafka key ledger level limit listener log market max media metrics mode model monitor mysql network notify oauth
	operator order otel partner password path payment pipeline platform policy pool port postgres pricing primary profile proxy
	query queue ranking rate redis region replica report retry risk router runtime sampler scheduler schema search secret server
	service session shard shipping size storage stream sync tenant thread timeout tls token topic trace upload url user vault worker`)

// random generates the texts of a pod from a seed.
type random struct{ *rand.Rand }

func newRandom(n, stream int) random {
	return random{rand.New(rand.NewPCG(uint64(n), uint64(stream)))}
}

func (r random) text(alphabet string, length int) string {
	b := make([]byte, length)
	for i := range b {
		b[i] = alphabet[r.IntN(len(alphabet))]
	}
	return string(b)
}

func (r random) hex(length int) string { return r.text("0123456789abcdef", length) }
func (r random) ip() string {
	return fmt.Sprintf("10.%d.%d.%d", 64+r.IntN(64), r.IntN(256), r.IntN(256))
}
func (r random) version() string { return fmt.Sprintf("v%d.%d.%d", r.IntN(5), r.IntN(40), r.IntN(20)) }

func (r random) uid() string {
	return r.hex(8) + "-" + r.hex(4) + "-4" + r.hex(3) + "-" + r.hex(4) + "-" + r.hex(12)
}

func (r random) words(count int, separator string) string {
	words := make([]string, count)
	for i := range words {
		words[i] = vocabulary[r.IntN(len(vocabulary))]
	}
	return strings.Join(words, separator)
}

// setting returns the value of a variable, a flag or an annotation.
func (r random) setting() string {
	switch r.IntN(8) {
	case 0:
		return strconv.FormatBool(r.IntN(2) == 0)
	case 1, 2:
		return strconv.Itoa(r.IntN(10_000))
	case 3:
		return r.uid()
	case 4:
		return fmt.Sprintf("http://%s.svc.cluster.local:%d", r.words(2, "."), 1024+r.IntN(9000))
	}
	return r.words(1+r.IntN(3), "-")
}

// suffix returns five characters that look random and are distinct for each n below 27^5.
func suffix(n int) string {
	const base = uint64(len(nameAlphabet))
	var b [5]byte
	v := uint64(n) * 8_868_113 // coprime to the base
	for i := range b {
		b[i], v = nameAlphabet[v%base], v/base
	}
	return string(b[:])
}
