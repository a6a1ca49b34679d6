package apply

import (
	"google.golang.org/protobuf/proto"

	"github.com/quartet-kv/quartet/proto/logpb"
	"github.com/quartet-kv/quartet/services/lib/errs"
	"github.com/quartet-kv/quartet/stored/internal/outcome"
	"github.com/quartet-kv/quartet/stored/internal/row"
)

// Limits of sessions. They are part of the function from log to state.
const (
	// sessionsMax bounds the open sessions; opening one more closes the one
	// that was quiet for the longest time.
	sessionsMax = 1024
	// nonceBytesMax and ownerBytesMax bound what an open may say.
	nonceBytesMax = 64
	ownerBytesMax = 4096
)

var textUnknownSession = errs.Text(errs.ErrUnknownSession)

// sessions are the open sessions. The Machine and a Preview each have a copy, and change it with the same methods.
type sessions struct {
	byID    map[uint64]*row.Session
	byNonce map[string]uint64
	byOwner map[string]uint64
}

func newSessions() *sessions {
	return &sessions{byID: make(map[uint64]*row.Session), byNonce: make(map[string]uint64), byOwner: make(map[string]uint64)}
}

func (s *sessions) add(id uint64, r row.Session) {
	s.byID[id] = &r
	s.byNonce[string(r.Nonce)] = id
	if r.Owner != "" {
		s.byOwner[r.Owner] = id
	}
}

func (s *sessions) remove(id uint64) {
	r := s.byID[id]
	delete(s.byID, id)
	delete(s.byNonce, string(r.Nonce))
	if s.byOwner[r.Owner] == id {
		delete(s.byOwner, r.Owner)
	}
}

// quietest is the session whose last command is the oldest; of those that are
// equally old, the oldest session.
func (s *sessions) quietest() uint64 {
	var found uint64
	for id, r := range s.byID {
		if found == 0 || r.Active < s.byID[found].Active || r.Active == s.byID[found].Active && id < found {
			found = id
		}
	}
	return found
}

func (s *sessions) effects() []outcome.Effect {
	all := make([]outcome.Effect, 0, len(s.byID))
	for id, r := range s.byID {
		all = append(all, outcome.Effect{Kind: outcome.Opened, Session: id, Nonce: string(r.Nonce), Owner: r.Owner, Last: r.Last, Active: r.Active})
	}
	return all
}

// admission is the result of checking the session and the sequence number of a command.
type admission int

const (
	admitted       admission = iota // the command is the session's next one
	duplicate                       // the command was applied before
	afterGap                        // an earlier command is missing
	unknownSession                  // the session is not open
)

// admit checks a command of the entry at an index. It advances the session if the command is admitted.
func (s *sessions) admit(id, seq, index uint64) admission {
	r := s.byID[id]
	switch {
	case r == nil:
		return unknownSession
	case seq <= r.Last:
		return duplicate
	case seq > r.Last+1:
		return afterGap
	}
	r.Last, r.Active = seq, index
	return admitted
}

// open opens a session, unless the nonce already has one. The ID is the index of the entry. It evicts the owner's
// previous session, and then the quietest sessions beyond sessionsMax.
func (s *sessions) open(id uint64, req *logpb.SessionOpen) (opened bool, evicted []uint64) {
	if s.byNonce[string(req.Nonce)] != 0 {
		return false, nil
	}
	previous := s.byOwner[req.Owner]
	if previous != 0 {
		s.remove(previous)
		evicted = append(evicted, previous)
	}
	for len(s.byID) >= sessionsMax {
		quietest := s.quietest()
		s.remove(quietest)
		evicted = append(evicted, quietest)
	}
	s.add(id, row.Session{Nonce: req.Nonce, Owner: req.Owner, Active: id})
	return true, evicted
}

// sessionOpen returns the request of a payload that opens a session, or nil for any other payload.
func (p *payload) sessionOpen() *logpb.SessionOpen {
	if p.session != 0 || len(p.commands) != 1 || p.commands[0].kind != logpb.Command_SESSION_OPEN {
		return nil
	}
	req := &logpb.SessionOpen{}
	err := proto.Unmarshal(p.commands[0].body, req)
	if err != nil || len(req.Nonce) == 0 || len(req.Nonce) > nonceBytesMax || len(req.Owner) > ownerBytesMax {
		return nil
	}
	return req
}

// maybeOpen applies a payload without a session. A valid open takes a stamp even if it is a repetition. Any other
// payload has no effect.
func (m *Machine) maybeOpen(p *payload) {
	req := p.sessionOpen()
	if req == nil {
		return
	}
	m.pos.Stamp++
	id := uint64(m.pos.Log.Index)
	opened, evicted := m.sessions.open(id, req)
	for _, old := range evicted {
		m.recordClosed(old)
	}
	if opened {
		m.changedSessions[id] = struct{}{}
		m.effect(outcome.Effect{Kind: outcome.Opened, Session: id, Nonce: string(req.Nonce), Owner: req.Owner, Active: id})
	}
}

// recordClosed reports a removed session to the next checkpoint and to the outcome hub.
func (m *Machine) recordClosed(id uint64) {
	m.changedSessions[id] = struct{}{}
	m.effect(outcome.Effect{Kind: outcome.Closed, Session: id})
}
