// SPDX-License-Identifier: Apache-2.0
//! Tests locks against the busd at `$BUS_SOCKET`.

use shmbus::*;
use std::time::Duration;

#[test]
fn a_lock_has_one_holder() -> Result<()> {
    let config = Config::new();
    let bus = Bus::open(&config)?;
    let first = Lock::acquire(&bus, "guard", &config)?;
    let first_token = first.token();
    assert!(first.is_held() && first.remaining() <= Duration::from_secs(10));
    assert!(Lock::try_acquire(&bus, "guard", &config, Duration::ZERO)?.is_none());
    drop(first);

    let second = Lock::try_acquire(&bus, "guard", &config, Duration::from_secs(60))?.unwrap();
    assert!(second.token() > first_token);
    let invalid = Lock::try_acquire(&bus, "no name", &config, Duration::ZERO);
    assert_eq!(invalid.unwrap_err().code(), ErrorCode::INVALID_ARGUMENT);
    second.release()
}
