package server

import (
	"cmp"
	"net/http"

	"narad/internal/metastore"
	"narad/server/broker/auth"
)

// A backup keeps a user's passwords by their hashes. An admin may read and replace those, as it may
// replace the passwords themselves. The root user's never leave the cluster, because they would let
// an admin guess its way to more rights than it has.

var (
	errRootHashes = denied("the root user's password hashes can be neither read nor replaced")
	errOwnHashes  = denied("users cannot replace their own password hashes")
)

// hashesBody is the wire form of a user's password hashes.
type hashesBody struct {
	Current string `json:"current"`
	Old     string `json:"old,omitempty"`
}

// hashHolder returns the user in the path, if the caller may have its hashes.
func (x *exchange) hashHolder() (metastore.User, error) {
	if err := x.call.RequireAdmin(); err != nil {
		return metastore.User{}, err
	}
	u, err := x.pathUser()
	if err == nil && u.Root {
		err = errRootHashes
	}
	return u, err
}

func (s *Server) getPasswordHashes(x *exchange) error {
	u, err := x.hashHolder()
	if err != nil {
		return err
	}
	s.logger.Info("user's password hashes read", "user", u.Name, "by", x.call.User())
	x.Header().Set("Cache-Control", "no-store")
	return x.value(http.StatusOK, hashesBody{string(u.PasswordHash), string(u.OldPasswordHash)})
}

func (s *Server) putPasswordHashes(x *exchange) error {
	u, err := x.hashHolder()
	if err != nil {
		return err
	}
	if x.isSelf() { // that would need no current password
		return errOwnHashes
	}
	var req hashesBody
	if err := x.decodeUserBody(&req); err != nil {
		return err
	}
	current, oldest := []byte(req.Current), []byte(cmp.Or(req.Old, req.Current))
	if err := cmp.Or(auth.CheckHash(current), auth.CheckHash(oldest)); err != nil {
		return badf("%v", err)
	}

	now := s.broker.Env().Time().UnixMilli()
	if err := x.call.Store().SetPassword(u.Name, oldest, now); err != nil {
		return err
	}
	if req.Old != "" {
		if err := x.changeUser(metastore.RotatePassword(u.Name, current, now)); err != nil {
			return err
		}
	}
	x.logUserChange("user password changed", u.Name)
	return x.noContent()
}
