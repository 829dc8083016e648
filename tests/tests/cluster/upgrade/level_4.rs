//! The data folders, backups and modules of commit 667976ef, as `scripts/record-data-folder.sh` recorded them.

use super::{orders, recorded::Record};

fn record() -> Record {
    Record::new("level-4.tar.xz")
}

#[tokio::test]
async fn a_data_folder_is_replayed_with_its_runs_messages_and_grants() {
    orders::assert_folder_is_replayed(&record()).await;
}

#[tokio::test]
async fn a_backup_is_restored_with_its_runs_and_messages_and_its_modules_start_new_ones() {
    orders::assert_backup_is_restored(&record()).await;
}

#[test]
fn an_encrypted_backup_is_restored() {
    orders::assert_encrypted_backup_is_restored(&record());
}

#[test]
fn held_transactions_end_whole_on_either_side_of_their_commit_point() {
    orders::assert_held_transactions_end(&record());
}
