//! The bandwidth limit of a TCP listener.

use super::*;

#[test]
fn each_direction_has_its_own_rate() {
    const BYTES: usize = 1_000 << 10;
    let limits = "[listener.front.bandwidth]\ndownload = '100KiB'\nupload = '50KiB'";

    run_scenario(&format!("{ONE}\n{limits}"), async |world| {
        let client = world.connect();
        let target = accept(world).await;
        let send = async |end: &MemoryStream| {
            end.write(&vec![7; BYTES]).await.unwrap();
            end.half_close();
        };
        let receive = async |end: &MemoryStream| {
            assert_eq!(read_to_end(end).await.unwrap().len(), BYTES);
            world.now().as_secs_f64().round()
        };

        let ((), (), download, upload) =
            join!(send(&client), send(&target), receive(&client), receive(&target));
        assert_eq!((download, upload), (10.0, 20.0));
    });
}
