package server

import (
	"errors"
	"net/http"

	"narad/internal/metastore"
	"narad/server/broker"
	"narad/server/broker/auth"
	"narad/server/internal/httpfront"
)

// userRoutes returns the user management routes. All require an admin, except those for one's own
// password and access keys. If security is off, everyone is an admin.
func (s *Server) userRoutes() []route {
	return []route{
		{"POST /v1/users", s.createUser},
		{"GET /v1/users", s.listUsers},
		{"GET /v1/users/{user}", s.getUser},
		{"DELETE /v1/users/{user}", s.deleteUser},
		{"PUT /v1/users/{user}/grants", s.putGrants},
		{"POST /v1/users/{user}/grants", s.addGrants},
		{"PUT /v1/users/{user}/password", s.putPassword},
		{"DELETE /v1/users/{user}/old-password", s.dropOldPassword},
		{"GET /v1/users/{user}/password-hashes", s.getPasswordHashes},
		{"PUT /v1/users/{user}/password-hashes", s.putPasswordHashes},
		{"POST /v1/users/{user}/keys", s.createAccessKey},
		{"GET /v1/users/{user}/keys", s.listAccessKeys},
		{"DELETE /v1/users/{user}/keys/{id}", s.deleteAccessKey},
	}
}

var (
	errOnlyRootGrants   = denied("only the root user may grant admin")
	errOwnGrants        = denied("users cannot change their own grants")
	errRootGrants       = denied("the root user's grants cannot be changed")
	errOwnDeletion      = denied("users cannot delete themselves")
	errRootDeletion     = denied("the root user cannot be deleted")
	errRootPassword     = denied("only the root user may change the root password")
	errCurrentPassword  = denied("current_password is incorrect")
	errNoCurrent        = badRequest("current_password is required")
	errPasswordLength   = badRequest(auth.ErrPassword.Error())
	errGrantsMissing    = badRequest("grants is required")
	errUserBodyTooLarge = badRequest("request body exceeds 1 MiB")
	errRootName         = rejection(broker.CodeConflict,
		"the name "+auth.RootName+" is reserved for the root user")
)

// userBody is a user in a response.
type userBody struct {
	metastore.User
	HasOldPassword bool `json:"has_old_password,omitempty"`
}

func userBodyOf(u metastore.User) userBody { return userBody{u, u.OldPasswordHash != nil} }

func (s *Server) users() metastore.Store { return s.node.Metastore() }

// decodeUserBody decodes the body of a user route. These routes respond 400 rather than 413 to an
// oversized body.
func (x *exchange) decodeUserBody(into any) error {
	body, err := x.body(maxBody)
	if errors.Is(err, httpfront.ErrBodyTooLarge) {
		return errUserBodyTooLarge
	}
	if err != nil {
		return err
	}
	return decodeStrict(body, into)
}

// isSelf reports whether the caller is the user named in the path.
func (x *exchange) isSelf() bool {
	return x.s.broker.Secured() && x.call.User() == x.r.PathValue("user")
}

// pathUser returns the user named in the path.
func (x *exchange) pathUser() (metastore.User, error) {
	u, ok := x.s.users().User(x.r.PathValue("user"))
	if !ok {
		return u, metastore.ErrUserNotFound
	}
	return u, nil
}

// logUserChange logs a change to a user and who made it.
func (x *exchange) logUserChange(what, name string) {
	x.s.logger.Info(what, "user", name, "by", x.call.User())
}

func (s *Server) createUser(x *exchange) error {
	if err := x.call.RequireAdmin(); err != nil {
		return err
	}
	var req struct {
		Username string            `json:"username"`
		Password string            `json:"password"`
		Grants   []metastore.Grant `json:"grants"`
	}
	if err := x.decodeUserBody(&req); err != nil {
		return err
	}
	if err := metastore.ValidateUserName(req.Username); err != nil {
		return badf("%s", err)
	}
	if err := x.mayGrant(req.Grants); err != nil {
		return err
	}
	if auth.CheckPassword(req.Password) != nil {
		return errPasswordLength
	}
	// The name is reserved: a node creates this user when it starts with security enabled.
	if _, exists := auth.Root(s.users()); !exists && req.Username == auth.RootName {
		return errRootName
	}

	hash, err := x.call.HashPassword(req.Password)
	if err != nil {
		return err
	}
	now := x.s.broker.Env().Time().UnixMilli()
	u := metastore.User{
		Name:         req.Username,
		PasswordHash: hash,
		Grants:       req.Grants,
		CreatedAtMs:  now,
		UpdatedAtMs:  now,
	}
	if err := x.call.Store().CreateUser(u); err != nil {
		return err
	}
	x.logUserChange("user created", u.Name)
	return x.value(http.StatusCreated, u)
}

// mayGrant validates grants. Only the root user may grant admin.
func (x *exchange) mayGrant(grants []metastore.Grant) error {
	if err := metastore.ValidateGrants(grants); err != nil {
		return badf("%s", err)
	}
	grantsAdmin := false
	for _, g := range grants {
		if g.Action == metastore.ActionAdmin {
			grantsAdmin = true
		} else if len(g.Patterns) == 0 {
			return badf("a %s grant requires patterns: topic names, or prefixes followed by *", g.Action)
		}
	}
	if grantsAdmin && !x.call.IsRoot() {
		return errOnlyRootGrants
	}
	return nil
}

func (s *Server) listUsers(x *exchange) error {
	if err := x.call.RequireAdmin(); err != nil {
		return err
	}
	if err := x.call.ReserveRead(broker.LargestRead); err != nil {
		return err
	}
	all := []userBody{}
	for _, u := range s.users().Users() {
		all = append(all, userBodyOf(u))
	}
	return x.value(http.StatusOK, all)
}

func (s *Server) getUser(x *exchange) error {
	if err := x.call.RequireAdmin(); err != nil {
		return err
	}
	u, err := x.pathUser()
	if err != nil {
		return err
	}
	return x.value(http.StatusOK, userBodyOf(u))
}

func (s *Server) deleteUser(x *exchange) error {
	if err := x.call.RequireAdmin(); err != nil {
		return err
	}
	u, err := x.pathUser()
	switch {
	case err != nil:
		return err
	case u.Root:
		return errRootDeletion
	case x.isSelf():
		return errOwnDeletion
	}
	if err := x.call.Store().DeleteUser(u.Name); err != nil {
		return err
	}
	x.logUserChange("user deleted", u.Name)
	return x.noContent()
}

// grantsRequest reads and authorizes a request to change the grants of a user.
func (x *exchange) grantsRequest() (u metastore.User, grants []metastore.Grant, _ error) {
	if err := x.call.RequireAdmin(); err != nil {
		return u, nil, err
	}
	var req struct {
		Grants *[]metastore.Grant `json:"grants"`
	}
	if err := x.decodeUserBody(&req); err != nil {
		return u, nil, err
	}
	if req.Grants == nil {
		return u, nil, errGrantsMissing
	}
	if err := x.mayGrant(*req.Grants); err != nil {
		return u, nil, err
	}
	u, err := x.pathUser()
	switch {
	case err != nil:
	case u.Root:
		err = errRootGrants
	case x.isSelf():
		err = errOwnGrants
	}
	return u, *req.Grants, err
}

func (s *Server) putGrants(x *exchange) error {
	u, grants, err := x.grantsRequest()
	if err != nil {
		return err
	}
	// Respond with this copy instead of reading the user again. The user may have been deleted by
	// then, and a 404 would say that this change had no effect.
	u.Grants = grants
	u.UpdatedAtMs = x.s.broker.Env().Time().UnixMilli()
	if err := x.call.Store().SetGrants(u.Name, u.Grants, u.UpdatedAtMs); err != nil {
		return err
	}
	x.logUserChange("user grants changed", u.Name)
	return x.value(http.StatusOK, userBodyOf(u))
}

func (s *Server) addGrants(x *exchange) error {
	u, grants, err := x.grantsRequest()
	if err != nil {
		return err
	}
	u, err = metastore.AddGrants(x.call.Store(), u.Name, grants, x.s.broker.Env().Time().UnixMilli())
	if err != nil {
		return err
	}
	x.logUserChange("user grants changed", u.Name)
	return x.value(http.StatusOK, userBodyOf(u))
}

// putPassword changes a password. Users may change their own, and must give the current one. Admins
// may change any other user's, except the root user's.
func (s *Server) putPassword(x *exchange) error {
	if !x.isSelf() {
		if err := x.call.RequireAdmin(); err != nil {
			return err
		}
	}
	var req struct {
		New     string  `json:"new_password"`
		Current *string `json:"current_password"`
		KeepOld bool    `json:"keep_old_password"`
	}
	if err := x.decodeUserBody(&req); err != nil {
		return err
	}
	if auth.CheckPassword(req.New) != nil {
		return errPasswordLength
	}
	u, err := x.pathUser()
	if err != nil {
		return err
	}
	if u.Root && !x.call.IsRoot() {
		return errRootPassword
	}
	if x.isSelf() {
		if err := x.verifyPassword(req.Current); err != nil {
			return err
		}
	}

	hash, err := x.call.HashPassword(req.New)
	if err != nil {
		return err
	}
	now := x.s.broker.Env().Time().UnixMilli()
	what := "user password changed"
	if req.KeepOld {
		what = "user password changed, and the old one kept"
		err = x.changeUser(metastore.RotatePassword(u.Name, hash, now))
	} else {
		err = x.call.Store().SetPassword(u.Name, hash, now)
	}
	if err != nil {
		return err
	}
	x.logUserChange(what, u.Name)
	return x.noContent()
}

// dropOldPassword ends the password that putPassword has kept, if any. The same users may call it.
func (s *Server) dropOldPassword(x *exchange) error {
	if !x.isSelf() {
		if err := x.call.RequireAdmin(); err != nil {
			return err
		}
	}
	u, err := x.pathUser()
	if err != nil {
		return err
	}
	if u.Root && !x.call.IsRoot() {
		return errRootPassword
	}
	now := x.s.broker.Env().Time().UnixMilli()
	if err := x.changeUser(metastore.DropOldPassword(u.Name, now)); err != nil {
		return err
	}
	x.logUserChange("user's old password dropped", u.Name)
	return x.noContent()
}

func (x *exchange) changeUser(c metastore.Change) error {
	return x.call.Store().Propose(func(*metastore.State) (metastore.Change, error) { return c, nil })
}

// verifyPassword verifies the caller's current password. A mismatch counts as a failed login.
func (x *exchange) verifyPassword(current *string) error {
	if current == nil || *current == "" {
		return errNoCurrent
	}
	err := x.call.VerifyPassword(*current)
	if errors.Is(err, broker.ErrCredentials) {
		return errCurrentPassword
	}
	return err
}
