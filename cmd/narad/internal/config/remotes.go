package config

import "net/netip"

// Networks returns AllowAddresses. A single address is a network of its own.
func (r Remotes) Networks() (all []netip.Prefix) {
	for _, text := range r.AllowAddresses {
		all = append(all, network(text))
	}
	return all
}

// network returns an invalid prefix for a text that is neither an address nor a network.
func network(text string) netip.Prefix {
	if addr, err := netip.ParseAddr(text); err == nil {
		return netip.PrefixFrom(addr, addr.BitLen())
	}
	prefix, _ := netip.ParsePrefix(text)
	return prefix
}
