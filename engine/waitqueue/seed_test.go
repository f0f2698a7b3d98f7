package waitqueue

import _ "narad/internal/testutil/testsize" // fixes rapid's seed
