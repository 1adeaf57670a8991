package shop;

import java.time.LocalDate;
import java.time.ZoneOffset;
import net.javacrumbs.shedlock.spring.annotation.EnableSchedulerLock;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import oarlock.Oarlock;
import oarlock.Option;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.scheduling.annotation.EnableScheduling;
import org.springframework.scheduling.annotation.Scheduled;

/** The README's application. */
@SpringBootApplication
@EnableScheduling
@EnableSchedulerLock(defaultLockAtMostFor = "10m")
public class Shop {
    private final Oarlock client;

    Shop(Oarlock client) {
        this.client = client;
    }

    @Scheduled(cron = "${report.cron:0 0 3 * * *}", zone = "UTC")
    public void writeReport() {
        String slot = LocalDate.now(ZoneOffset.UTC).toString();
        client.once("report", slot, run -> client.add("/app/reports", 1, Option.guardedBy(run)));
    }

    @Scheduled(cron = "${mail.cron:0 0 * * * *}")
    @SchedulerLock(name = "mail", lockAtLeastFor = "5m")
    public void sendMail() {
        client.add("/app/mails", 1);
    }

    public static void main(String[] arguments) {
        SpringApplication.run(Shop.class, arguments);
    }
}
