// Package auth authenticates requests and authorizes users' actions.
//
// This package is not a stable API.
//
// # Rules
//
//	A1  The first check of a password runs bcrypt. Later ones take microseconds: see Credentials.
//	A2  A login takes about the same time whether or not the user exists or the password is right.
//	    While a user has two passwords, it can take twice as long.
//	    For an unknown user that time is spent asleep.
//	A3  Guessing is slow. A name may fail 5 times in a row, then once every 12 s. All names with
//	    recent failures share a second budget: 32 failures in a row, then 4 a second. An attempt
//	    is charged when it starts, so parallel attempts gain nothing, and is refunded on success.
//	A4  A flood of failing logins delays nobody else. At most 4 verifications run at once, and
//	    addresses take turns. Only one slot serves attempts whose name and address both have
//	    recent failures. Names without any are exempt from the shared budget. Credentials that
//	    are already verified do not wait at all.
//	A5  Concurrent requests with the same new credentials share one bcrypt run. Cancelling one
//	    request does not fail the others.
//	A6  At most 2 passwords are hashed at once, and 1 per user.
//	A7  Passwords, hashes and credentials are never logged or included in an error. A password is
//	    never kept longer than the requests that carry it.
//	A8  Guessing does not lock the owner out. An address without a failure in 10 minutes may use a
//	    reserve of the name: 32 attempts, then one every 12 s. For other addresses, refused
//	    credentials that are presented again get the name's next attempt.
//	A9  The cache does not speed up guessing. It answers addresses that have logged in with the
//	    password, and others until their first wrong guess in 10 minutes; A3 governs the rest. An
//	    IPv6 /48 gets 16 such guesses or uses of a reserve, then one a minute.
//
// # Credentials
//
// Once bcrypt has accepted a password, the authenticator caches a keyed hash: HMAC-SHA-256 over the
// name, the stored bcrypt hash and the password. The key is generated at startup and never leaves
// the process. A later request is accepted if its keyed hash matches, compared in constant time.
// This is safe because:
//
//   - The cache only repeats bcrypt's result for the same name, stored hash and password.
//   - Changing the password changes the stored hash, which invalidates the cached entry on every
//     node. The user is looked up first, so a deleted user is rejected immediately.
//   - Keyed hashes and their key exist only in memory. An attacker who can read that memory can
//     also read the passwords in incoming requests.
//
// The cache holds one entry per existing user, with at most 1024 addresses.
package auth
