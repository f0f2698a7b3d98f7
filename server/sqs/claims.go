package sqs

// Narad neither encrypts messages nor evaluates policies. An attribute that says otherwise would
// make its reader, or an audit, believe in a protection that does not exist.

// allowAll is the only redrive allow policy that is true of a queue.
const allowAll = `{"redrivePermission":"allowAll"}`

// claimsEncryption reports whether a normalized attribute says that a queue is encrypted.
func claimsEncryption(name, value string) bool {
	return (name == managedSSEName && value == "true") || (name == kmsKeyName && value != "")
}

// claimsPolicy reports whether a normalized attribute says who may use a queue.
func claimsPolicy(name, value string) bool {
	restrictsSources := name == allowPolicyName && !sameAttribute(name, value, allowAll)
	return value != "" && (name == policyName || restrictsSources)
}

// checkClaim returns an error if a queue may not have a normalized attribute, because nothing
// would enforce it.
func (s *Server) checkClaim(name, value string) error {
	switch {
	case s.opts.Development:
		return nil
	case claimsEncryption(name, value) && !s.opts.EncryptedVolumes:
		return invalidAttributeValue.errorf("Invalid value for the parameter %s. Narad does not "+
			"encrypt messages. Leave the attribute out, or encrypt the nodes' volumes and set "+
			"sqs.encrypted_volumes on them.", name)
	case claimsPolicy(name, value):
		return invalidAttributeValue.errorf("Invalid value for the parameter %s. Narad does not "+
			"enforce policies. Leave the attribute out, and use Narad's grants.", name)
	}
	return nil
}

// warnOfClaims logs the attributes that only a development server has accepted.
func (x *exchange) warnOfClaims(attributes map[string]string) {
	for _, name := range inertAttributes {
		value := attributes[name]
		if claimsPolicy(name, value) || (claimsEncryption(name, value) && !x.s.opts.EncryptedVolumes) {
			x.s.broker.Logger().Warn("an SQS queue attribute has no effect, and a production server "+
				"refuses it", "topic", x.queue, "attribute", name)
		}
	}
}
