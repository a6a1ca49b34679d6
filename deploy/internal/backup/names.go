package backup

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"path"
	"regexp"
	"strconv"
	"strings"
	"time"
)

const (
	writerName   = "writer"
	chainPrefix  = "chain-"
	manifestName = "/manifest"
	basesDir     = "/bases/"
	authDir      = "/auth/"
	changesDir   = "/changes/"
	// nameTime has a fixed width, so names sort by time.
	nameTime = "20060102T150405.000000000Z"
)

var chainPattern = regexp.MustCompile(`^chain-(\d{6,9})-\d{8}T\d{6}Z-[0-9a-f]{16}-[0-9a-f]{8}$`)

// newChainName begins with a number, so that the order of the chains does not depend on a clock.
func newChainName(number int, start time.Time, cluster uint64) string {
	var random [4]byte
	rand.Read(random[:])
	return fmt.Sprintf("%s%06d-%s-%016x-%x", chainPrefix, number, start.UTC().Format("20060102T150405Z"), cluster, random)
}

// chainNumber returns 0 if name is not the name of a chain.
func chainNumber(name string) int {
	match := chainPattern.FindStringSubmatch(name)
	if match == nil {
		return 0
	}
	number, _ := strconv.Atoi(match[1]) // the pattern allows only digits
	return number
}

// fileKind is the extension of a baseFile.
type fileKind string

const (
	kindBase fileKind = ".base"
	// kindAuth is an auth file with a snapshot that has only the users and roles.
	kindAuth fileKind = ".auth"
)

// baseFile describes a base, or an auth file, which has the same format.
type baseFile struct {
	chain    string
	kind     fileKind
	revision int64     // of an auth file: the last revision that the writer had read before it noticed the change
	time     time.Time // when the download of a base ended, or that of an auth file began
	auth     string
	size     int64
}

func (b baseFile) name() string {
	dir := authDir
	if b.kind == kindBase {
		dir = basesDir
	}
	return fmt.Sprintf("%s%s%019d-%s-%s%s", b.chain, dir, b.revision, b.time.UTC().Format(nameTime), b.auth, b.kind)
}

// parseBase accepts exactly the names that baseFile.name returns.
func parseBase(chain, name string, size int64) (baseFile, bool) {
	kind := fileKind(path.Ext(name))
	parts := strings.Split(strings.TrimSuffix(path.Base(name), string(kind)), "-")
	if len(parts) != 3 || kind != kindBase && kind != kindAuth {
		return baseFile{}, false
	}
	b := baseFile{chain: chain, kind: kind, revision: parseRevision(parts[0]), time: parseTime(parts[1]), auth: parts[2], size: size}
	return b, len(b.auth) == len(authHash("")) && b.name() == name
}

func authHash(version string) string {
	sum := sha256.Sum256([]byte(version))
	return fmt.Sprintf("%x", sum[:8])
}

// changeFile describes a file of consecutive revisions.
type changeFile struct {
	chain               string
	first, last         int64
	firstTime, lastTime time.Time
	size                int64
}

func (c changeFile) name() string {
	return fmt.Sprintf("%s-%019d-%s-%s.changes", changesFrom(c.chain, c.last), c.first,
		c.firstTime.UTC().Format(nameTime), c.lastTime.UTC().Format(nameTime))
}

// changesFrom returns a name that sorts before exactly those change files that end at or after the revision.
func changesFrom(chain string, revision int64) string {
	digits := fmt.Sprintf("%019d", revision)
	return chain + changesDir + digits[:11] + "/" + digits[11:15] + "/" + digits
}

// parseChanges accepts exactly the names that changeFile.name returns.
func parseChanges(chain, name string, size int64) (changeFile, bool) {
	parts := strings.Split(strings.TrimSuffix(path.Base(name), ".changes"), "-")
	if len(parts) != 4 {
		return changeFile{}, false
	}
	c := changeFile{
		chain: chain, last: parseRevision(parts[0]), first: parseRevision(parts[1]),
		firstTime: parseTime(parts[2]), lastTime: parseTime(parts[3]), size: size,
	}
	return c, 0 < c.first && c.first <= c.last && c.name() == name
}

// parseRevision and parseTime ignore errors: their callers format the result again and compare it with the name.
func parseRevision(text string) int64 {
	revision, _ := strconv.ParseInt(text, 10, 64)
	return revision
}

func parseTime(text string) time.Time {
	t, _ := time.Parse(nameTime, text)
	return t
}

// FormatTime formats a time as RFC 3339, with all digits, so that the result selects the same point in a restore.
func FormatTime(t time.Time) string { return t.UTC().Format(time.RFC3339Nano) }

func later(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}
