package client

import (
	"context"
	"net/http"
	"net/url"
)

// Grant permits an action on some topics.
type Grant struct {
	Action string `json:"action"` // produce, consume, read, create, purge or admin
	// Patterns are topic names, or prefixes followed by *. An admin grant has none.
	Patterns []string `json:"patterns,omitempty"`
}

// User describes an existing user.
type User struct {
	Name        string  `json:"username"`
	Grants      []Grant `json:"grants,omitempty"`
	Root        bool    `json:"root,omitempty"`
	CreatedAtMs int64   `json:"created_at_ms"`
	UpdatedAtMs int64   `json:"updated_at_ms"`
	// HasOldPassword is true between [Client.RotatePassword] and [Client.DropOldPassword].
	HasOldPassword bool `json:"has_old_password,omitempty"`
}

// CreateUser creates a user, or returns [ErrExists] if the name is taken. It requires an admin.
func (c *Client) CreateUser(
	ctx context.Context, name, password string, grants []Grant,
) (u User, err error) {
	body := struct {
		Name     string  `json:"username"`
		Password string  `json:"password"`
		Grants   []Grant `json:"grants,omitempty"`
	}{name, password, grants}
	op := call{method: http.MethodPost, path: "/v1/users", want: http.StatusCreated}
	err = c.change(ctx, op, body, &u)
	return u, err
}

// Users returns all users, ordered by name.
func (c *Client) Users(ctx context.Context) (all []User, err error) {
	err = c.get(ctx, "/v1/users", "", &all)
	return all, err
}

// User describes a user. It returns [ErrNotFound] if there is none.
func (c *Client) User(ctx context.Context, name string) (u User, err error) {
	err = c.get(ctx, userPath(name, ""), "", &u)
	return u, err
}

// DeleteUser deletes a user. The user's topics remain, without an owner.
func (c *Client) DeleteUser(ctx context.Context, name string) error {
	return c.delete(ctx, userPath(name, ""), "", 0)
}

// SetGrants replaces a user's grants.
func (c *Client) SetGrants(ctx context.Context, name string, grants []Grant) (User, error) {
	return c.sendGrants(ctx, http.MethodPut, name, grants)
}

// AddGrants adds to a user's grants whatever they lack of these. Concurrent calls all take effect.
func (c *Client) AddGrants(ctx context.Context, name string, grants []Grant) (User, error) {
	return c.sendGrants(ctx, http.MethodPost, name, grants)
}

func (c *Client) sendGrants(ctx context.Context, method, name string, grants []Grant) (u User, err error) {
	if grants == nil {
		grants = []Grant{}
	}
	body := struct {
		Grants []Grant `json:"grants"`
	}{grants}
	op := call{method: method, path: userPath(name, "/grants"), want: http.StatusOK}
	err = c.change(ctx, op, body, &u)
	return u, err
}

// SetPassword changes a user's password. Users changing their own password must pass the current
// one; admins may leave it empty for other users. All earlier passwords stop working.
func (c *Client) SetPassword(ctx context.Context, name, password, current string) error {
	return c.putPassword(ctx, name, password, current, false)
}

// RotatePassword is like [Client.SetPassword], but running clients can go on using the current
// password until [Client.DropOldPassword]. It fails with status 409 if the user already has two.
func (c *Client) RotatePassword(ctx context.Context, name, password, current string) error {
	return c.putPassword(ctx, name, password, current, true)
}

// DropOldPassword ends the password that [Client.RotatePassword] has kept. It succeeds if there is
// none, and requires that user or an admin.
func (c *Client) DropOldPassword(ctx context.Context, name string) error {
	return c.delete(ctx, userPath(name, "/old-password"), "", 0)
}

func (c *Client) putPassword(ctx context.Context, name, password, current string, keepOld bool) error {
	body := struct {
		New     string `json:"new_password"`
		Current string `json:"current_password,omitempty"`
		KeepOld bool   `json:"keep_old_password,omitempty"`
	}{password, current, keepOld}
	op := call{method: http.MethodPut, path: userPath(name, "/password"), want: http.StatusNoContent}
	return c.change(ctx, op, body, nil)
}

// PasswordHashes are a user's passwords as the server stores them. Keep them secret: a weak
// password can be guessed from its hash.
type PasswordHashes struct {
	Current string `json:"current"`
	Old     string `json:"old,omitempty"` // the one that [Client.RotatePassword] has kept
}

// PasswordHashes returns what a backup needs to keep a user's passwords. It requires an admin, and
// is refused for the root user.
func (c *Client) PasswordHashes(ctx context.Context, name string) (h PasswordHashes, err error) {
	err = c.get(ctx, userPath(name, "/password-hashes"), "", &h)
	return h, err
}

// SetPasswordHashes replaces a user's passwords with a result of [Client.PasswordHashes]. It
// requires an admin, and is refused for the root user and for oneself.
func (c *Client) SetPasswordHashes(ctx context.Context, name string, h PasswordHashes) error {
	path := userPath(name, "/password-hashes")
	op := call{method: http.MethodPut, path: path, want: http.StatusNoContent}
	return c.change(ctx, op, h, nil)
}

// AccessKey is a credential with which SQS clients sign requests. It has its user's grants.
type AccessKey struct {
	ID          string `json:"access_key_id"`
	Secret      string `json:"secret_access_key,omitempty"` // set only by CreateAccessKey
	User        string `json:"username"`
	CreatedAtMs int64  `json:"created_at_ms"` // Unix milliseconds
	CreatedBy   string `json:"created_by,omitempty"`
}

// CreateAccessKey gives a user an access key, whose secret cannot be retrieved later. A user may
// have two. It requires that user or an admin, and for the root user's keys the root user. After an
// error for which [NotDone] is false a key may exist, which the caller should find and delete.
func (c *Client) CreateAccessKey(ctx context.Context, user string) (key AccessKey, err error) {
	op := call{method: http.MethodPost, path: userPath(user, "/keys"), want: http.StatusCreated}
	err = c.change(ctx, op, struct{}{}, &key)
	return key, err
}

// AccessKeys returns a user's access keys without their secrets, oldest first.
func (c *Client) AccessKeys(ctx context.Context, user string) (all []AccessKey, err error) {
	err = c.get(ctx, userPath(user, "/keys"), "", &all)
	return all, err
}

// DeleteAccessKey deletes an access key, which ends its long polls. It returns [ErrNotFound] if the
// user has no such key.
func (c *Client) DeleteAccessKey(ctx context.Context, user, id string) error {
	return c.delete(ctx, userPath(user, "/keys/"+url.PathEscape(id)), "", 0)
}
