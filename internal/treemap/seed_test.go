package treemap

import _ "narad/internal/testutil/testsize" // fixes rapid's seed
