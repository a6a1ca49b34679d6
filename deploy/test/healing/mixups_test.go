package healing

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"

	"github.com/quartet-kv/quartet/deploy/internal/harness"
	"github.com/quartet-kv/quartet/deploy/internal/ports"
	"github.com/quartet-kv/quartet/deploy/test/tier"
	"github.com/quartet-kv/quartet/services/lib/clock"
)

// An outcome is a pattern for the refusal that m1 logs, with its remedy, or one of the first two constants.
type outcome string

const (
	// repaired means that m1 votes, and has the data of its cluster.
	repaired outcome = "repaired"
	// skipped marks a mix-up that needs other members, or that is a valid cluster without them.
	skipped outcome = ""

	lostLog       outcome = "has lost its log.*quartet member replace.*quartet log repair"
	noLog         outcome = "no peer with a Raft log responds.*quartet log repair"
	otherMember   outcome = "belongs to member m2.*check --name and --data-dir"
	otherCluster  outcome = "the store belongs to cluster.*check --member-consensus and --data-dir"
	otherHistory  outcome = "different history.*check (--member-consensus|the member list)"
	otherOrigin   outcome = "the store began with.*put back the store"
	noSource      outcome = "no other member's store can serve.*restore a snapshot"
	otherOwner    outcome = "belongs to another data directory.*check --data-dir, --wal-dir"
	linkedByOther outcome = "belongs to the data directory.*remove the link"
	noDisk        outcome = "is missing.*mount its disk"
	// With these two, m1 is an intact member of a cluster that it cannot reach. As in etcd, it may serve serializable reads.
	peersOfOtherCluster outcome = "rejected a stream from a peer.*not member"
	peersOfOtherHistory outcome = "a peer has a different history.*keep both data directories"

	or = "|"
)

// The prepared sets of directories. Each set holds all members, under the same names and addresses.
const (
	present   = "present"   // the cluster under test
	earlier   = "earlier"   // the same cluster before its last writes
	foreign   = "foreign"   // a cluster with another token
	twin      = "twin"      // a cluster that has formed separately with the same flags, and so has the same IDs
	restored  = "restored"  // a restore of a snapshot of present that has not started
	restored2 = "restored2" // the same for a snapshot of earlier
	missing   = "missing"
	ofM2      = present + "/m2"
)

// mixUp is a combination of files that docs/reference/directories.md describes.
type mixUp struct {
	// store and log are the sets from which m1 gets these parts. With disks, they are the data directory and --wal-dir.
	store, log string
	disks      bool
	// others is the set of the other members, if it is not present.
	others string
	// swap gives m2 the files of m1 in return.
	swap bool
	// The outcomes in a cluster of three without and with --self-heal, and for a single member.
	plain, healing, alone outcome
}

var mixUps = map[string]mixUp{
	"no store": {store: missing, log: present, plain: repaired, healing: repaired, alone: repaired},
	"no log":   {store: present, log: missing, plain: lostLog, healing: repaired, alone: lostLog + or + noLog},
	"nothing":  {store: missing, log: missing, plain: lostLog, healing: repaired},

	"earlier store": {store: earlier, log: present, plain: repaired, healing: repaired, alone: repaired},
	"earlier log":   {store: present, log: earlier, plain: lostLog, healing: repaired, alone: lostLog + or + noLog},
	"earlier pair":  {store: earlier, log: earlier, plain: repaired, healing: repaired},

	"copied store":   {store: ofM2, log: present, plain: repaired, healing: repaired},
	"copied log":     {store: present, log: ofM2, plain: otherMember, healing: otherMember},
	"copied pair":    {store: ofM2, log: ofM2, plain: otherMember, healing: otherMember},
	"swapped stores": {store: ofM2, log: present, swap: true, plain: repaired, healing: repaired},
	"swapped logs":   {store: present, log: ofM2, swap: true, plain: otherMember, healing: otherMember},
	"swapped pairs":  {store: ofM2, log: ofM2, swap: true, plain: otherMember, healing: otherMember},

	"foreign store":       {store: foreign, log: present, plain: otherCluster, healing: otherCluster, alone: otherCluster},
	"foreign store alone": {store: foreign, log: missing, plain: lostLog + or + otherCluster, healing: otherHistory, alone: otherCluster + or + noLog},
	"foreign log":         {store: present, log: foreign, plain: otherCluster, healing: otherCluster, alone: otherCluster},
	"foreign pair":        {store: foreign, log: foreign, plain: peersOfOtherCluster, healing: peersOfOtherCluster},
	"twin store":          {store: twin, log: present, plain: otherHistory, healing: otherHistory, alone: otherHistory},
	"twin log":            {store: present, log: twin, plain: otherHistory, healing: otherHistory, alone: otherHistory},
	"twin pair":           {store: twin, log: twin, plain: peersOfOtherHistory, healing: peersOfOtherHistory},

	"restored store":       {store: restored2, log: present, plain: repaired, healing: repaired, alone: otherOrigin},
	"restored store alone": {store: restored2, log: missing, plain: lostLog, healing: otherHistory, alone: otherOrigin + or + noLog},
	"restored log":         {store: present, log: restored2, plain: otherOrigin, healing: otherOrigin, alone: otherOrigin},
	"restored pair":        {store: restored2, log: restored2, plain: peersOfOtherHistory, healing: peersOfOtherHistory},

	"store not restored":        {others: restored, store: earlier, log: restored, plain: repaired, healing: repaired},
	"pair not restored":         {others: restored, store: earlier, log: earlier, plain: peersOfOtherHistory, healing: peersOfOtherHistory},
	"restored log alone":        {others: restored, store: missing, log: restored, plain: repaired, healing: repaired, alone: noSource},
	"store of another snapshot": {others: restored, store: restored2, log: restored, plain: repaired, healing: repaired, alone: otherOrigin},
	"pair of another snapshot":  {others: restored, store: restored2, log: restored2, plain: peersOfOtherHistory, healing: peersOfOtherHistory},

	"no data directory":       {disks: true, store: missing, log: present, plain: repaired, healing: repaired, alone: repaired},
	"earlier data directory":  {disks: true, store: earlier, log: present, plain: repaired, healing: repaired, alone: repaired},
	"copied data directory":   {disks: true, store: ofM2, log: present, plain: otherOwner, healing: otherOwner},
	"foreign data directory":  {disks: true, store: foreign, log: present, plain: otherOwner, healing: otherOwner, alone: otherOwner},
	"restored data directory": {disks: true, others: restored, store: restored, log: present, plain: repaired, healing: repaired, alone: repaired},
	"no log disk":             {disks: true, store: present, log: missing, plain: noDisk, healing: noDisk, alone: noDisk},
	"earlier log disk":        {disks: true, store: present, log: earlier, plain: lostLog, healing: repaired, alone: lostLog + or + noLog},
	"swapped log disks":       {disks: true, store: present, log: ofM2, swap: true, plain: otherOwner, healing: otherOwner},
	"foreign log disk":        {disks: true, store: present, log: twin, plain: otherOwner, healing: otherOwner, alone: otherOwner},
}

// deployment is one way to run the members of the table.
type deployment struct {
	members                 int
	split, selfHeal, walDir bool
}

func (d deployment) outcome(row mixUp) outcome {
	switch {
	case row.disks && !d.walDir:
		return skipped
	case d.members == 1 && row.alone == skipped:
		return skipped
	case d.walDir && row.log == missing && row.store != missing: // the link has no target
		return noDisk
	case d.walDir && row.swap && row.store == row.log: // the link of m2 now leads to the log of m1
		return linkedByOther
	case d.members == 1:
		return row.alone
	case d.selfHeal:
		return row.healing
	}
	return row.plain
}

func TestMixedUpDirectories(t *testing.T) {
	tier.Release.Require(t)
	t.Parallel()
	for name, d := range map[string]deployment{
		"compact":                   {members: 3},
		"compact,self-heal":         {members: 3, selfHeal: true},
		"compact,wal-dir":           {members: 3, walDir: true},
		"compact,wal-dir,self-heal": {members: 3, walDir: true, selfHeal: true},
		"split":                     {members: 3, split: true},
		"split,self-heal":           {members: 3, split: true, selfHeal: true},
		"single":                    {members: 1},
		"single,split":              {members: 1, split: true},
		"single,wal-dir,self-heal":  {members: 1, walDir: true, selfHeal: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, d)
			s.prepare()
			for _, name := range slices.Sorted(maps.Keys(mixUps)) {
				want := d.outcome(mixUps[name])
				if want != skipped {
					t.Run(name, func(t *testing.T) { s.try(t, mixUps[name], want) })
				}
			}
		})
	}
}

// site runs the members of one deployment on changing directories.
type site struct {
	*fixture
	deployment
	all   []*member
	token string
	// running lists the processes that the site has started, and from the size of each one's log at that time.
	running []string
	from    map[string]int
	// stores holds the address of each separate stored.
	stores map[string]string
	// data is what a cluster on each set of directories must serve.
	data map[string]string
}

func newSite(t *testing.T, d deployment) *site {
	c, err := harness.Empty(t.Context(), harness.Options{Kind: harness.Compact, Binaries: binaries, ElectionTimeout: 300 * time.Millisecond})
	s := &site{fixture: &fixture{c, t}, deployment: d, from: map[string]int{}, stores: map[string]string{}, data: map[string]string{}}
	s.must(err)
	t.Cleanup(func() { s.must(c.Close()) })
	for i := range d.members {
		port, err := ports.Free(3)
		s.must(err)
		m := s.connect(fmt.Sprint("m", i+1), ports.Loopback(port))
		m.peer = s.URL(ports.Loopback(port + 1))
		m.dir = filepath.Join(s.Dir(), m.name)
		s.stores[m.name] = ports.Loopback(port + 2)
		s.all = append(s.all, m)
	}
	listEachOther(s.all...)
	return s
}

// try mixes the directories up, starts m1 after the other members, and waits for the outcome.
func (s *site) try(t *testing.T, row mixUp, want outcome) {
	m1, others := s.all[0], s.all[1:]
	set := cmp.Or(row.others, present)
	s.t = t
	var readers sync.WaitGroup
	t.Cleanup(func() {
		readers.Wait()
		if t.Failed() {
			t.Log(s.output(m1))
		}
		for _, name := range s.running {
			_ = s.Kill(context.Background(), name) // the process may have exited
		}
		s.running = nil
	})
	for _, m := range others {
		s.replace(m.dir, s.saved(set, m))
	}
	s.install(m1, row.store, row.log, row.disks)
	if row.swap {
		back := strings.NewReplacer(ofM2, present+"/m1")
		s.install(others[0], back.Replace(row.store), back.Replace(row.log), row.disks)
	}

	for _, m := range s.all {
		readers.Go(func() { m.readAlways(t, func(got string) bool { return got == s.data[set] }) })
	}
	if want != peersOfOtherCluster && want != peersOfOtherHistory {
		related := func(got string) bool { return !strings.Contains(got, foreign) && !strings.Contains(got, twin) }
		readers.Go(func() { m1.readAlways(t, related, clientv3.WithSerializable()) })
	}
	each(others, s.launch)
	hasQuorum := len(others) > 0 && !row.swap
	if hasQuorum {
		s.awaitData(others[0], set)
	}
	s.launch(m1)
	if want == repaired {
		s.awaitRepair(m1, set)
		return
	}
	refusal := regexp.MustCompile(string(want))
	s.eventually("the refusal", func(context.Context) error {
		return expect(refusal.MatchString(s.output(m1)), "no line matches %s", want)
	})
	if hasQuorum {
		s.awaitRepair(others[0], set)
	}
}

// readAlways reads until the test ends, and fails the test if a result is not allowed.
func (m *member) readAlways(t *testing.T, allowed func(string) bool, opts ...clientv3.OpOption) {
	for clock.Sleep(t.Context(), pollInterval) == nil {
		got, err := m.record(t.Context(), opts...)
		if err == nil && !allowed(got) {
			t.Errorf("%s serves %s (serializable: %t)", m.name, got, len(opts) > 0)
			return
		}
	}
}

func (s *site) awaitData(m *member, set string) {
	s.eventually("the data at "+m.name, func(ctx context.Context) error {
		got, err := m.record(ctx)
		return errors.Join(err, expect(got == s.data[set], "read %s, want %s", got, s.data[set]))
	})
}

// awaitRepair waits until a member votes, and until its store has the data of a set and a later write.
func (s *site) awaitRepair(m *member, set string) {
	s.awaitData(m, set)
	m.put("probe", "")
	s.eventually("the store and the vote of "+m.name, func(ctx context.Context) error {
		voters, _, err := m.voters(ctx)
		return errors.Join(err, expect(voters[m.name] != 0, "the voters are %v", voters), s.hasAllWrites(ctx, m))
	})
}

// launch starts the processes of a member.
func (s *site) launch(m *member) {
	add := func(name string, args ...string) {
		s.from[name] = len(s.Log(name))
		s.running = append(s.running, name)
		s.must(s.Add(name, args...))
	}
	var flags []string
	if s.selfHeal {
		flags = append(flags, selfHeal)
	}
	if !s.split {
		if s.walDir {
			flags = append(flags, "--wal-dir", filepath.Join(m.dir, "wal"))
		}
		add(m.name, append([]string{"member", "--name", m.name, "--data-dir", filepath.Join(m.dir, "data"), "--initial-cluster", m.list,
			"--initial-cluster-token", s.token, "--listen-client-urls", s.URL(m.endpoint), "--advertise-client-urls", s.URL(m.endpoint),
			"--listen-peer-urls", m.peer, "--initial-advertise-peer-urls", m.peer}, flags...)...)
		return
	}
	for _, peer := range s.all {
		flags = append(flags, fmt.Sprintf("--member=name=%s,peer=%s,store=%s", peer.name, peer.peer, s.stores[peer.name]))
	}
	consensus := strings.TrimPrefix(m.peer, "http://")
	add(m.name+"-consensusd", append([]string{"consensusd", "--name", m.name, "--data-dir", logDir(m.dir), "--listen", consensus,
		"--cluster-token", s.token}, flags...)...)
	add(m.name+"-stored", "stored", "--name", m.name, "--data-dir", storeDir(m.dir), "--listen", s.stores[m.name], "--member-consensus", consensus)
	add(m.name+"-gatewayd", "gatewayd", "--name", m.name, "--member", m.name, "--client-listen", m.endpoint, "--consensus", consensus)
}

// output returns what the running processes of a member have logged.
func (s *site) output(m *member) (text string) {
	for _, name := range s.running {
		if strings.HasPrefix(name, m.name) {
			text += s.Log(name)[s.from[name]:]
		}
	}
	return text
}

func storeDir(root string) string { return filepath.Join(root, "data", "store") }

// logDir returns the directory of the log below a member's root. A restored log is in the data directory.
func logDir(root string) string {
	_, err := os.Stat(filepath.Join(root, "wal"))
	if err == nil {
		return filepath.Join(root, "wal", "consensus")
	}
	return filepath.Join(root, "data", "consensus")
}

// saved returns the root of a member's directories in a set.
func (s *site) saved(set string, m *member) string {
	if !strings.Contains(set, "/") {
		set = filepath.Join(set, m.name)
	}
	return filepath.Join(s.Dir(), "sets", set)
}

// replace makes a path a copy of another, or removes it if the other is missing.
func (s *site) replace(path, source string) {
	s.must(errors.Join(os.RemoveAll(path), os.MkdirAll(filepath.Dir(path), 0o700)))
	_, err := os.Lstat(source)
	if err == nil {
		s.must(exec.Command("cp", "-a", source, path).Run())
	}
}

// install gives a member the store of one set and the log of another; see mixUp.
func (s *site) install(m *member, store, log string, disks bool) {
	switch {
	case store == log:
		s.replace(m.dir, s.saved(store, m))
	case disks:
		s.replace(filepath.Join(m.dir, "data"), filepath.Join(s.saved(store, m), "data"))
		s.replace(filepath.Join(m.dir, "wal"), filepath.Join(s.saved(log, m), "wal"))
	default:
		s.replace(m.dir, s.saved(present, m))
		s.replace(storeDir(m.dir), storeDir(s.saved(store, m)))
		s.replace(logDir(m.dir), logDir(s.saved(log, m)))
	}
}

// prepare creates all sets of directories.
func (s *site) prepare() {
	s.write(foreign, "other-token", true)
	s.write(twin, "token", true)
	s.write(earlier, "token", true)
	s.write(present, "token", false)
	for set, source := range map[string]string{restored: present, restored2: earlier} {
		file := filepath.Join(s.Dir(), set+".db")
		s.quartet("store", "snapshot", file, "--data-dir", storeDir(s.saved(source, s.all[0])))
		for _, m := range s.all {
			args := []string{"snapshot", "restore", file, "--bump-revision=0", "--data-dir", filepath.Join(s.saved(set, m), "data")}
			if !s.split {
				args = append(args, "--name", m.name, "--initial-cluster", m.list, "--initial-cluster-token", s.token, "--initial-advertise-peer-urls", m.peer)
			}
			s.quartet(args...)
		}
		s.data[set] = s.data[source]
	}
}

func (s *site) quartet(args ...string) {
	_, err := s.Quartet(s.t.Context(), args...)
	s.must(err)
}

// write runs the members, puts the name of a set, and saves their directories as that set.
func (s *site) write(set, token string, empty bool) {
	s.token = token
	for _, m := range s.all {
		if empty {
			s.must(os.RemoveAll(m.dir))
		}
		s.launch(m)
	}
	for range 5 {
		s.all[0].put(key, set)
	}
	for _, m := range s.all {
		s.eventually("the data at "+m.name, func(ctx context.Context) (err error) {
			s.data[set], err = m.record(ctx)
			return errors.Join(err, s.hasAllWrites(ctx, m))
		})
	}
	for _, name := range slices.Backward(s.running) {
		s.must(s.Terminate(s.t.Context(), name))
	}
	s.running = nil
	for _, m := range s.all {
		s.replace(s.saved(set, m), m.dir)
	}
}

// record returns the value of key with its revisions and its version, which reveal entries that were applied twice.
func (m *member) record(ctx context.Context, opts ...clientv3.OpOption) (string, error) {
	resp, err := m.client.Get(ctx, key, opts...)
	if err != nil {
		return "", err
	}
	return fmt.Sprint(resp.Kvs), nil
}

// hasAllWrites compares the hash of a member's own store with that of the last member. A separate gateway can serve reads from any store.
func (s *site) hasAllWrites(ctx context.Context, m *member) error {
	last := s.all[len(s.all)-1]
	resp, err := last.client.Get(ctx, key)
	if err != nil {
		return err
	}
	want, err := last.client.HashKV(ctx, last.endpoint, resp.Header.Revision)
	if err != nil {
		return err
	}
	got, err := m.client.HashKV(ctx, m.endpoint, resp.Header.Revision)
	if err != nil {
		return err
	}
	return expect(got.Hash == want.Hash, "the store of %s has the hash %d, want %d", m.name, got.Hash, want.Hash)
}
