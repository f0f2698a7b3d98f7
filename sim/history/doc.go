// Package history is one record of what clients saw, and the checker that judges it.
package history
