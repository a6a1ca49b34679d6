package load

import (
	"strings"

	"github.com/quartet-kv/quartet/proto/gatewaypb"
)

const (
	// depthMax limits the levels of a prefix.
	depthMax = 32
	// flatSeparators end the levels of a key that is not a path, such as "session:42".
	flatSeparators = "/:.-_"
)

// prefixes assigns each sample with keys to one prefix. It descends as long as a longer prefix stands out, so it stops
// at the level where the load spreads. An ancestor keeps only the load that its descendants have not taken.
func prefixes(samples []*sample, m measure) []*group {
	root := &group{}
	for _, s := range samples {
		if s.scope != gatewaypb.LoadSample_NONE {
			root.add(s)
		}
	}
	return descend(root, m, depthMax)
}

func descend(prefix *group, m measure, levels int) []*group {
	if levels == 0 {
		return []*group{prefix}
	}
	share := shareMin
	if prefix.name == "" || prefix.name == "/" {
		share = outlierShareMin // the root does not help to identify an application
	}
	children, rest := prefix.split(m, share, func(s *sample) string { return s.nextPrefix(len(prefix.name)) })
	found := []*group{rest}
	for _, child := range children {
		found = append(found, descend(child, m, levels-1)...)
	}
	return found
}

// nextPrefix extends the first n bytes of the sample's key by one level, if the key has another level.
func (s *sample) nextPrefix(n int) string {
	separators := "/"
	if strings.LastIndexByte(s.key, '/') <= 0 {
		separators = flatSeparators
	}
	i := strings.IndexAny(s.key[n:], separators)
	if i < 0 && s.scope == gatewaypb.LoadSample_PREFIX {
		return s.key
	}
	return s.key[:n+i+1]
}
