package server

import (
	"errors"
	"fmt"
	"net/http"
	"strings"

	"narad/cluster"
	"narad/internal/metastore"
	"narad/server/broker"
)

// Cluster backs the routes under /v1/cluster. It is implemented by a [*cluster.Node] with peers,
// which documents the methods.
type Cluster interface {
	Members() []cluster.MemberView
	AskMembers(all bool) []cluster.MemberView
	Joining() []metastore.Server
	Blocked(v cluster.MemberView) []cluster.Reason
	Decommission(id string, guards ...metastore.Guard) error
	MayDecommission(id string) error
	CancelDecommission(id string, guards ...metastore.Guard) error
	Forget(id string, guards ...metastore.Guard) (voter bool, err error)
	Replace(id string, guards ...metastore.Guard) error
	RecoverGroups(guards ...metastore.Guard) (cluster.Recovery, error)
	Scrub() []cluster.ScrubStart
	Moves() []cluster.Move
	AbortMove(
		topic string, partition int32, target string, guards ...metastore.Guard,
	) (cluster.Move, error)
}

func (s *Server) clusterRoutes() []route {
	admin := func(h handler) handler {
		return s.adminOnly(func(x *exchange) error { return x.clusterError(h(x)) })
	}
	return []route{
		{"GET /v1/cluster/members", admin(s.members)},
		{"POST /v1/cluster/members/{id}/decommission", admin(s.decommission)},
		{"DELETE /v1/cluster/members/{id}/decommission", admin(s.cancelDecommission)},
		{"POST /v1/cluster/members/{id}/forget", admin(s.forget)},
		{"POST /v1/cluster/members/{id}/replace", admin(s.replace)},
		{"POST /v1/cluster/recover", admin(s.recoverGroups)},
		{"POST /v1/cluster/scrub", admin(s.scrub)},
		{"GET /v1/cluster/moves", admin(s.moves)},
		{"POST /v1/cluster/moves/{topic}/{partition}/abort", admin(s.abortMove)},
	}
}

// adminOnly restricts h to admins.
func (s *Server) adminOnly(h handler) handler {
	return func(x *exchange) error {
		if err := x.call.RequireAdmin(); err != nil {
			return err
		}
		return h(x)
	}
}

// clusterError maps errors from a [Cluster] to their codes.
func (x *exchange) clusterError(err error) error {
	if reasons, ok := errors.AsType[cluster.Refusal](err); ok {
		fields := map[string]any{"reasons": reasons}
		return &broker.Error{Code: broker.CodeConflict, Text: err.Error(), Fields: fields}
	}
	if errors.Is(err, metastore.ErrMemberNotFound) {
		var ids []string
		for _, m := range x.s.opts.Cluster.Members() {
			ids = append(ids, m.ID)
		}
		text := fmt.Sprintf("no such member %.64q; the members are %s",
			x.r.PathValue("id"), strings.Join(ids, ", "))
		return rejection(broker.CodeNotFound, text)
	}
	return err
}

// findMember returns the view with the given ID, or the zero value.
func findMember(views []cluster.MemberView, id string) cluster.MemberView {
	for _, v := range views {
		if v.ID == id {
			return v
		}
	}
	return cluster.MemberView{}
}

// listOf returns a non-nil copy of items, so that it encodes as [] rather than null.
func listOf[T any](items []T) []T { return append([]T{}, items...) }

func (s *Server) decommission(x *exchange) error {
	if err := x.onlyParams("dry_run"); err != nil {
		return err
	}
	dry, err := x.flagParam("dry_run")
	if err != nil {
		return err
	}
	if dry {
		return s.tryDecommission(x)
	}
	if err := s.opts.Cluster.Decommission(x.r.PathValue("id"), x.call.Guard); err != nil {
		return err
	}
	return x.noContent()
}

// tryDecommission is the dry run of a decommission. A refusal is a result here, not an error.
func (s *Server) tryDecommission(x *exchange) error {
	id := x.r.PathValue("id")
	err := s.opts.Cluster.MayDecommission(id)
	reasons, refused := errors.AsType[cluster.Refusal](err)
	if err != nil && !refused {
		return err
	}
	v := findMember(s.opts.Cluster.Members(), id)
	return x.value(http.StatusOK, struct {
		Member          string           `json:"member"`
		Would           bool             `json:"would_decommission"`
		Reasons         []cluster.Reason `json:"reasons"`
		Voter           bool             `json:"voter"`
		OwnedPartitions int              `json:"owned_partitions"`
		InboundMoves    int              `json:"inbound_moves"`
	}{id, !refused, listOf(reasons), v.Voter, v.Owned, v.Inbound})
}

func (s *Server) cancelDecommission(x *exchange) error {
	if err := s.opts.Cluster.CancelDecommission(x.r.PathValue("id"), x.call.Guard); err != nil {
		return err
	}
	return x.noContent()
}

var errForgetLeader = badRequest("the leader cannot be forgotten")

func (s *Server) forget(x *exchange) error {
	if err := x.onlyParams(); err != nil { // ignoring dry_run would forget it for real
		return err
	}
	id := x.r.PathValue("id")
	if findMember(s.opts.Cluster.Members(), id).Leader {
		return errForgetLeader
	}
	voter, err := s.opts.Cluster.Forget(id, x.call.Guard)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, map[string]any{"id": id, "voter": voter})
}

func (s *Server) replace(x *exchange) error {
	if err := x.onlyParams(); err != nil { // ignoring dry_run would replace for real
		return err
	}
	if err := s.opts.Cluster.Replace(x.r.PathValue("id"), x.call.Guard); err != nil {
		return err
	}
	return x.noContent()
}

func (s *Server) recoverGroups(x *exchange) error {
	if err := x.onlyParams(); err != nil { // ignoring dry_run would recover for real
		return err
	}
	result, err := s.opts.Cluster.RecoverGroups(x.call.Guard)
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, map[string]any{
		"groups": listOf(result.Stranded), "waiting": listOf(result.Waiting),
	})
}

func (s *Server) scrub(x *exchange) error {
	if err := x.onlyParams(); err != nil {
		return err
	}
	return x.value(http.StatusOK, map[string]any{"nodes": listOf(s.opts.Cluster.Scrub())})
}
