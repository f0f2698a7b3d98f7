package engine

import (
	"context"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"narad/engine/private"
	"narad/internal/metastore"
)

func TestUnlimitedWaitOutlastsARequest(t *testing.T) {
	requests := 0
	_, err := awaitConsume(context.Background(), ConsumeRequest{},
		func(*private.ConsumeRequest) (*Delivery, error) {
			if requests++; requests < 3 {
				return nil, ErrEmpty
			}
			return &Delivery{}, nil
		})
	require.NoError(t, err)
}

func TestSchemaBudgetIsARefusal(t *testing.T) {
	err := changeError(fmt.Errorf("create: %w", metastore.ErrSchemaBudget))
	require.ErrorIs(t, err, ErrInvalid)
	require.NotErrorIs(t, err, ErrOutcomeUnknown)
}

func TestFirstInvalidHeaderIsNamed(t *testing.T) {
	for range 50 {
		err := checkHeaders(map[string]string{"A": "", "B": "", "C": "", "D": ""})
		require.ErrorContains(t, err, `header "A"`)
	}
}
