package main

import (
	"fmt"

	pb "go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"
)

// step processes another member's message from the input.
//
//go:wasmexport step
func step(h uint32) uint32 {
	g := at(h)
	m := &pb.Message{}
	if err := proto.Unmarshal(in, m); err != nil {
		return refuse(badMessage, err.Error())
	}
	if why := wrong(g, m); why != "" {
		return refuse(badMessage, why)
	}
	return give(g, m)
}

func give(g *group, m *pb.Message) uint32 {
	if m.GetType() == pb.MsgProp || m.GetType() == pb.MsgForgetLeader {
		return refuse(stepLocalMessage, "raft: proposals are not forwarded by messages")
	}
	return code(g.rn.Step(m))
}

// wrong returns the reason why a message is invalid. The library trusts its input, so an invalid message could
// cause an out-of-range index, be treated as a local message, or leave gaps in the log.
func wrong(g *group, m *pb.Message) string {
	t := m.GetType()
	switch {
	case m.Type == nil:
		return "no type"
	case m.GetTo() != g.id:
		return fmt.Sprintf("message for %d", m.GetTo())
	case m.GetFrom() == 0 || m.GetFrom() > maxSafe:
		return fmt.Sprintf("message from %d", m.GetFrom())
	case m.GetFrom() == g.id:
		return "message from myself"
	case max(m.GetTerm(), m.GetLogTerm(), m.GetIndex(), m.GetCommit(), m.GetRejectHint()) > maxSafe-1<<20:
		return "a number is out of range"
	case len(m.GetResponses()) > 0:
		return "message with responses"
	}
	switch t {
	case pb.MsgReadIndex:
		if len(m.Entries) != 1 {
			return fmt.Sprintf("%s with %d entries", t, len(m.Entries))
		}
		return ""
	case pb.MsgProp, pb.MsgForgetLeader, pb.MsgTransferLeader:
		return ""
	case pb.MsgReadIndexResp:
		if len(m.Entries) != 1 {
			return fmt.Sprintf("%s with %d entries", t, len(m.Entries))
		}
	case pb.MsgApp:
		if why := wrongEntries(m); why != "" {
			return why
		}
	case pb.MsgSnap:
		if why := wrongSnapshot(m); why != "" {
			return why
		}
	}
	if m.GetTerm() == 0 && t > pb.MsgProp {
		return fmt.Sprintf("%s without a term", t)
	}
	return ""
}

func wrongEntries(m *pb.Message) string {
	index, term := m.GetIndex(), m.GetLogTerm()
	if term > m.GetTerm() {
		return fmt.Sprintf("entries after term %d in a message of term %d", term, m.GetTerm())
	}
	for _, e := range m.Entries {
		if e.GetIndex() != index+1 || e.GetTerm() < term || e.GetTerm() > m.GetTerm() || e.GetTerm() == 0 {
			return fmt.Sprintf("entry %d of term %d after entry %d of term %d in a message of term %d",
				e.GetIndex(), e.GetTerm(), index, term, m.GetTerm())
		}
		index, term = e.GetIndex(), e.GetTerm()
	}
	return ""
}

func wrongSnapshot(m *pb.Message) string {
	meta := m.GetSnapshot().GetMetadata()
	if meta.GetIndex() == 0 || meta.GetIndex() > maxSafe || meta.GetTerm() == 0 || meta.GetTerm() > m.GetTerm() {
		return fmt.Sprintf("snapshot of index %d and term %d", meta.GetIndex(), meta.GetTerm())
	}
	cs := pb.EnsureConfState(meta.GetConfState())
	if len(cs.Voters) == 0 {
		return "snapshot without voters"
	}
	if _, _, err := restoreConf(cs, meta.GetIndex()); err != nil {
		return err.Error()
	}
	return ""
}
