// Package auth verifies the credentials of requests and decides what each user may do.
//
// # Rules
//
//	A1  The first check of a password runs bcrypt. Later ones take microseconds: see Credentials.
//	A2  A login takes the same time whether or not the user exists and whether or not the password
//	    is right.
//	A3  Guessing is slow. A name may fail 5 times in a row, then once every 12 s. All names with
//	    recent failures share a second budget: 32 failures in a row, then 4 a second. An attempt
//	    is charged when it starts, so parallel attempts gain nothing. A successful one is
//	    refunded.
//	A4  A flood of failing logins delays nobody else. At most 4 verifications run at once. Names
//	    without recent failures go first, and the shared budget never refuses them. Credentials
//	    that were verified before do not wait at all.
//	A5  Requests that arrive together with the same new credentials share one run of bcrypt. A
//	    request that is cancelled does not fail the others.
//	A6  At most 2 passwords are hashed at once.
//	A7  Passwords, hashes and credentials are never logged, never part of an error, and never kept
//	    longer than a request.
//
// # Credentials
//
// After bcrypt has accepted a password, the authenticator remembers a keyed hash: HMAC-SHA-256 over
// the name, the stored bcrypt hash and the password. The key is drawn when the process starts and
// never leaves it. A later request is accepted if its keyed hash is equal; the comparison takes
// constant time. This is safe:
//
//   - The keyed hash only repeats an answer that bcrypt gave for the same name, stored hash and
//     password.
//   - A change of the password changes the stored hash, so the old keyed hash no longer matches, on
//     any node. The user is looked up first, so a deleted user is refused at once.
//   - Keyed hashes and their key exist only in memory. An attacker who can read that memory can
//     read the passwords of incoming requests as well.
//
// The authenticator keeps one keyed hash for each existing user, so clients cannot make it use more
// memory.
//
// Files: auth.go (Authenticator), verify.go (verified credentials, shared runs of bcrypt), slots.go
// (limits on parallel work), budget.go (limits on failed logins), grants.go (permissions), root.go
// (the first user).
package auth
