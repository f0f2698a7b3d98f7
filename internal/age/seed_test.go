package age

import _ "narad/internal/testsize" // fixes rapid's seed
