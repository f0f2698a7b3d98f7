package sqs

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"narad/engine"
)

func TestQueuesClaimOnlyWhatIsTrue(t *testing.T) {
	production, encrypted, development := Options{}, Options{EncryptedVolumes: true}, Options{Development: true}
	for _, c := range []struct {
		name, value             string
		production, ifEncrypted bool // where it is accepted
	}{
		{managedSSEName, "true", false, true},
		{kmsKeyName, "alias/k", false, true},
		{policyName, `{"Statement":[{"Effect":"Deny"}]}`, false, false},
		{allowPolicyName, `{"redrivePermission":"denyAll"}`, false, false},
		{allowPolicyName, `{"redrivePermission": "allowAll"}`, true, true},
		{managedSSEName, "false", true, true},
		{"KmsDataKeyReusePeriodSeconds", "300", true, true},
		{policyName, "", true, true},
		{kmsKeyName, "", true, true},
	} {
		inVirtualTime(t, func(t *testing.T, r *rig) {
			given := object{c.name: c.value}
			r.server = New(r.broker, development)
			r.create("old", given)
			require.Equal(t, c.value, r.attributes("old")[c.name])

			for _, server := range []struct {
				options Options
				accepts bool
			}{{production, c.production}, {encrypted, c.ifEncrypted}} {
				r.server = New(r.broker, server.options)
				want := invalidAttributeValue.code
				if server.accepts {
					want = ""
				}
				require.Equal(t, server.accepts, r.attributes("old")[c.name] == c.value, c)
				for action, members := range map[string]object{
					"CreateQueue":        {"QueueName": "new", "Attributes": given},
					"SetQueueAttributes": {"QueueUrl": "old", "Attributes": given},
				} {
					require.Equal(t, want, errorOf(r.serve(r.key.jsonRequest(action, members))), c)
				}
			}
		})
	}
}

func TestRequestsLoseNothingAsASideEffect(t *testing.T) {
	inVirtualTime(t, func(t *testing.T, r *rig) {
		r.create("q", nil)
		parent, err := r.node.Topic("q")
		require.NoError(t, err)
		_, err = r.node.Fanout.Create(parent, engine.TopicSpec{Name: "later"}, time.Hour.Milliseconds())
		require.NoError(t, err)
		r.send("q", "job")
		time.Sleep(40 * time.Minute)

		shorter := object{"QueueUrl": "q", "Attributes": object{"MessageRetentionPeriod": "3600"}}
		for _, c := range []struct {
			action  string
			members object
			advice  string
		}{
			{"DeleteQueue", object{"QueueUrl": "q"}, "narad topic rm q --abandon"},
			{"PurgeQueue", object{"QueueUrl": "q"}, "narad topic purge q --abandon"},
			{"SetQueueAttributes", shorter, "narad topic edit q --retention DURATION --force"},
		} {
			response := r.serve(r.key.jsonRequest(c.action, c.members))
			require.Equal(t, invalidParameter.code, errorOf(response))
			require.Contains(t, response.Body.String(), c.advice)
		}
		after, err := r.node.Topic("q")
		require.NoError(t, err)
		require.Equal(t, parent, after)
	})
}
