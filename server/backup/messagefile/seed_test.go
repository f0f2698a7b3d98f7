package messagefile

import _ "narad/internal/testutil/testsize" // fixes rapid's seed
